package origin

import (
	"fmt"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
)

// PassBarrier keeps readers of several shards from taking a snapshot until tx has ended (sql/47-barrier.sql). tx is one
// of so many branches, whose waits together fit into the time for which PrepareSQL lets each idle.
func (f *Fleet) PassBarrier(tx ClientTx, branches int) error {
	wait := max(f.cfg.WriteTimeout/time.Duration(branches+1), time.Millisecond)
	row, err := tx.Exec(fmt.Sprintf("select ringside.pass_barrier(%s)", milliseconds(wait)))
	if err != nil || len(row) == 1 && string(row[0]) == "t" {
		return err
	}
	return &pgconn.PgError{
		Severity: "ERROR", SeverityUnlocalized: "ERROR", Code: "40001", Hint: "Repeat the transaction.",
		Message: fmt.Sprintf("could not serialize access: readers have kept the commit waiting for %v", wait),
	}
}
