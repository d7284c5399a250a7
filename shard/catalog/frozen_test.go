package catalog

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/internal/rig"
)

// Promise P11: a sidecar that stops loses its connect permit and its transactions within 10 s. One that is only slow
// to connect keeps its permit.
func TestAFrozenSidecarKeepsNoLocksInTheCatalog(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	dsn := rig.Postgres(t).Database(t)
	slow, frozen, other := open(t, dsn), open(t, dsn), open(t, dsn)
	for name, c := range map[string]*Catalog{"slow": slow, "frozen": frozen} {
		release, err := c.Enter(t.Context(), name, 1)
		if err != nil {
			t.Fatal(err)
		}
		defer release()
	}
	frozen.doors.mu.Lock() // so that it sends nothing
	defer frozen.doors.mu.Unlock()
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	_, _ = frozen.createMove(ctx, 0, []NewPart{{}}, func(context.Context, pgx.Tx, int64) error {
		if _, err := other.db.Exec(ctx, `select; lock ringside.move`); err != nil {
			t.Errorf("the journal is still locked: %v", err)
		}
		return errors.New("the test is over")
	})
	for _, name := range []string{"frozen", "slow"} {
		release, err := other.Enter(ctx, name, 1)
		if err == nil {
			release()
		}
		if (err == nil) != (name == "frozen") {
			t.Errorf("taking the permit of the %s sidecar: %v", name, err)
		}
	}
}
