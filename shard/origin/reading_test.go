package origin

import (
	"context"
	"errors"
	"testing"
	"time"

	"ringside/internal/rig"
	"ringside/shard"
)

// endlessSQL is a query of catalogs that are too large for any limit.
const endlessSQL = `select 'late'::bytea from pg_sleep(3600)`

// readInBackground returns when the shard runs endlessSQL.
func readInBackground(ctx context.Context, f *fixture) <-chan error {
	ended := make(chan error, 1)
	go func() {
		_, err := f.ReadCatalogs(ctx, "s1", endlessSQL)
		ended <- err
	}()
	const runs = `select exists (select from pg_stat_activity where datname = current_database() and query = $1
		and wait_event = 'PgSleep')::text`
	rig.Await(f.t, "the reading has begun", func() bool { return f.text(runs, endlessSQL) == "true" })
	return ended
}

func TestAReadingTakesAsLongAsItNeeds(t *testing.T) {
	t.Parallel()
	f := newFixture(t, Config{AdminTimeout: time.Second, grace: plenty})
	f.pools["s1"].session(t).Release() // a busy machine may need longer than AdminTimeout to open one
	value, err := f.ReadCatalogs(t.Context(), "s1", `select 'late'::bytea from pg_sleep(1.1)`)
	if string(value) != "late" {
		t.Errorf("got %q, %v", value, err)
	}
}

// Guards P6: a reading has no fixed limit, and yet it never hangs.
func TestAReadingEnds(t *testing.T) {
	t.Parallel()
	t.Run("when the server is silent", func(t *testing.T) {
		dsn := installedDatabase(t)
		relay, relayed := rig.RelayDSN(t, dsn, nil)
		f := &fixture{t: t, sql: rig.Connect(t, dsn)}
		f.Fleet = newFleet(t, Config{AdminTimeout: time.Second},
			ShardConfig{Name: "s1", DSN: relayed, MaxConnections: 9})
		defer relay.Cut()
		f.pools["s1"].session(t).Release()
		relay.Hold(rig.ToServer, rig.ToClient)
		_, err := f.CatalogStamp(t.Context(), "s1")
		if _, down := errors.AsType[*shard.DownError](err); !down {
			t.Errorf("got %v, want a DownError", err)
		}
	})
	t.Run("when the shard is found to be down", func(t *testing.T) {
		f := newFixture(t, Config{})
		ended, outage := readInBackground(t.Context(), f), &shard.DownError{Shard: "s1", Err: errSilent}
		f.pools["s1"].markDown(outage)
		if err := <-ended; !errors.Is(err, outage) {
			t.Errorf("got %v, want %v", err, outage)
		}
	})
	t.Run("at shutdown", func(t *testing.T) {
		f := newFixture(t, Config{})
		ended := readInBackground(t.Context(), f)
		f.Close()
		if err := <-ended; !errors.Is(err, errShutDown) {
			t.Errorf("got %v, want %v", err, errShutDown)
		}
	})
}

func TestWhichSchemaServesATable(t *testing.T) {
	t.Parallel()
	at := func(second int) time.Time { return time.Unix(int64(second), 0) }
	for _, c := range []struct {
		name                      string
		asked, ended              int // the reading
		sameSince, described, now int // the table
		want                      bool
	}{
		{"from before the table has changed", 1, 2, 3, 3, 3, false},
		{"from after its description", 4, 5, 3, 3, 100, true},
		{"at the routine renewal", 1, 1, 0, 11, 11, true},
		{"after a pause", 1, 1, 0, 60, 60, false},
		{"while a slow reading is repeated", 1, 31, 0, 90, 90, true},
		{"long after a slow reading", 1, 31, 0, 110, 110, false},
	} {
		s := &spreadSchema{asked: at(c.asked), ended: at(c.ended)}
		if got := s.serves(&table{sameSince: at(c.sameSince), asked: at(c.described)}, at(c.now)); got != c.want {
			t.Errorf("%s: serves is %t", c.name, got)
		}
	}
}
