package backend

import "cmp"

// Settler is a Backend, or a type that embeds one.
type Settler interface {
	Submit()
	Settle() error
}

// SettleEach settles sessions in one round trip, and returns their errors.
func SettleEach[S Settler](sessions []S) []error {
	for _, s := range sessions {
		s.Submit()
	}
	errs := make([]error, len(sessions))
	for i, s := range sessions {
		errs[i] = s.Settle()
	}
	return errs
}

// SettleAll is SettleEach that returns the first error.
func SettleAll[S Settler](sessions []S) error { return cmp.Or(SettleEach(sessions)...) }
