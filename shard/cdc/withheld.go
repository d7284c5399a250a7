package cdc

import (
	"context"

	"ringside/internal/pgpool"
)

// tryFunctions returns a *settingError if the server withholds what a session needs. It must come before a slot is
// made, since a slot that no session can confirm would retain WAL without end.
func (s *site) tryFunctions(ctx context.Context) error {
	_, err := s.snapshot(ctx)
	if err == nil {
		_, err = s.mark(ctx, "") // without a session's token, readers pass over it
	}
	if !pgpool.IsWithheld(err) {
		return err
	}
	return &settingError{
		what: "the server withholds a function that the WAL reader needs: " + err.Error(),
		advice: "grant EXECUTE on that function to the role of the shard's dsn, or ask the server's provider to " +
			"enable it; or set invalidation: off, if all writes go through sidecars",
		degrades: true,
	}
}
