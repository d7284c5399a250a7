// Package payload has the admin API's types that have gained fields since their release, and those that they contain.
// Package admin keeps their released names.
package payload
