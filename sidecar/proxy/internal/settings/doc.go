// Package settings has the configuration of the Redis port, and its users. Package proxy keeps their released names.
//
// It imports resp, for the limits of a request.
package settings
