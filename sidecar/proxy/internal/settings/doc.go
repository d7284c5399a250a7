// Package settings has the configuration of the Redis port, and its users. Package proxy keeps their released names.
package settings
