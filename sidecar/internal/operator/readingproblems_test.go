package operator

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/schema"
)

// Guards P12: a reading that keeps commands from working is a problem, and any other delay a warning.
func TestADelayedReadingIsAProblemOnlyIfCommandsFail(t *testing.T) {
	denied := &pgconn.PgError{Code: "42501", Message: "permission denied"}
	delay := func(purpose schema.Purpose, err error) schema.Delay {
		return schema.Delay{Waiting: []schema.Purpose{purpose}, For: 5 * time.Second, Err: err}
	}
	for _, c := range []struct {
		slow, failing schema.Delay
		problems      int
		says          string
	}{
		{slow: delay(schema.ForRows, nil), says: "is slow: 5s so far; waiting for it: row commands"},
		{failing: delay(schema.ForRows, denied), problems: 1, says: "permission denied"},
		{failing: delay(schema.ForRouting, denied), problems: 1, says: "waiting for it: the routing"},
		{failing: delay(schema.ForTriggers, denied), says: "grant the right"},
	} {
		f := delayFindings("s1", c.slow, c.failing)
		all := slices.Concat(f.Problems, f.Warnings)
		if len(all) != 1 || len(f.Problems) != c.problems ||
			!strings.Contains(all[0].What+": "+all[0].Detail+": "+all[0].Cure, c.says) {
			t.Errorf("got %+v, want %d problems and %q", f, c.problems, c.says)
		}
	}
	if f := delayFindings("s1", schema.Delay{}, schema.Delay{}); len(f.Problems)+len(f.Warnings) > 0 {
		t.Errorf("without a delay: %+v", f)
	}
}
