package timeline

import (
	"context"
	"testing"
	"time"

	"ringside/internal/rig"
	"ringside/loadtest"
)

func TestMain(m *testing.M) { rig.Main(m) }

// splitClient reads on a connection of its own, and always with the same query.
type splitClient struct {
	loadtest.Client
	reader *client
	query  int
}

func (s splitClient) Read(ctx context.Context, author uint32) ([]byte, bool, bool, error) {
	s.reader.reads = s.query
	return s.reader.Read(ctx, author)
}

// Guards that the check can fail, for each query. An old snapshot stands for a cache that misses invalidations.
func TestAReadThatLacksAnAcknowledgedPostIsStale(t *testing.T) {
	t.Parallel()
	dsn := rig.Postgres(t).Database(t)
	plan := Plan()
	plan.Rate, plan.Duration, plan.Timeout = 100, time.Second, 30*time.Second
	plan.Connections, plan.Keys, plan.Reads = 1, 3, 0.5
	for _, c := range []struct {
		query     int
		isolation string
		stale     bool
	}{
		{0, "read committed", false}, {0, "repeatable read", true},
		{1, "read committed", false}, {1, "repeatable read", true},
	} {
		tables, err := Create(t.Context(), []string{dsn}, plan.Keys)
		rig.Must(t, err)
		reader := &client{tables: tables, conn: rig.Connect(t, dsn)}
		_, err = reader.conn.Exec(t.Context(), "begin isolation level "+c.isolation)
		rig.Must(t, err)
		target := loadtest.Target{Client: func(ctx context.Context, i int) (loadtest.Client, error) {
			writer, err := tables.Client(ctx, i)
			return splitClient{writer, reader, c.query}, err
		}}
		got, err := loadtest.Run(t.Context(), target, plan, nil, nil)
		rig.Must(t, err)
		if got.Failed+got.Check.Lost > 0 || got.Check.Reads != got.Reads || (got.Check.Stale > 0) != c.stale {
			t.Errorf("%+v: errors %v; checked %s", c, got.Errors, got.Check)
		}
	}
}
