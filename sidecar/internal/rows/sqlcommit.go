package rows

import (
	"context"
	"errors"

	"ringside/shard/origin"
)

// PrepareSQL returns the statements to send before the COMMIT of a transaction that may have written.
func (s *Service) PrepareSQL(shard string, altered bool) string {
	return "set constraints all immediate; select null"
}

// CommitSQL commits a prepared transaction, and invalidates what it has changed.
func (s *Service) CommitSQL(ctx context.Context, shard string, tx origin.ClientTx, r *origin.Report) error {
	return errors.ErrUnsupported
}

// CommittedSQL invalidates what a committed transaction has changed.
func (s *Service) CommittedSQL(ctx context.Context, shard string, r *origin.Report) error {
	return errors.ErrUnsupported
}
