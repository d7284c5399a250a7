// Package record has the parts of a topology that have gained fields since their release. Package topology keeps their
// released names.
package record
