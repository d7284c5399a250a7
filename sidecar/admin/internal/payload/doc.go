// Package payload has the admin API's JSON types that have gained fields since their release. Package admin keeps their
// released names.
//
// It imports nothing of ringside.
package payload
