package catalog

import (
	"context"
	"errors"
	"testing"

	"github.com/jackc/pgx/v5"

	"ringside/internal/local/realpg"
	"ringside/internal/local/realpgbouncer"
	"ringside/internal/rig"
)

// Guards P1: the loser of a race is told so, whatever the database's default isolation is, and behind a pooler too.
func TestALostRaceIsAConflictUnderASerializableDefault(t *testing.T) {
	t.Parallel()
	db := rig.Postgres(t).OwnedDatabase(t, realpg.OwnedOptions{})
	sql(t, db.DSN, "alter database "+db.Name+" set default_transaction_isolation = serializable")
	ctx := t.Context()
	winner, err := pgx.Connect(ctx, db.DSN)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = winner.Close(context.Background()) }()
	for _, dsn := range []string{realpgbouncer.Start(t, db.DSN, realpgbouncer.Options{}).DSN(), db.DSN} {
		c := open(t, dsn)
		now, _, err := c.Create(ctx, rec(1, "a"))
		if err != nil {
			t.Fatal(err)
		}
		if _, err := winner.Exec(ctx, `begin; update ringside.catalog set epoch = epoch + 1`); err != nil {
			t.Fatal(err)
		}
		lost := make(chan error, 1)
		go func() { lost <- c.CompareAndSwap(ctx, now.Epoch, rec(now.Epoch+1, "b")) }()
		const waiting = `select count(*)::text from pg_stat_activity
where datname = current_database() and wait_event_type = 'Lock'`
		rig.Await(t, "the loser waits", func() bool { return len(lost) > 0 || sql(t, db.DSN, waiting) != "0" })
		if _, err := winner.Exec(ctx, `commit`); err != nil {
			t.Fatal(err)
		}
		if err := <-lost; !errors.Is(err, ErrConflict) {
			t.Errorf("the loser is told: %v", err)
		}
	}
}

// Guards P9 and P6.
func TestTicketsAreTakenOnlyWhereSessionLocksWork(t *testing.T) {
	t.Parallel()
	for mode, want := range map[realpgbouncer.Mode]string{realpgbouncer.Transaction: "0", realpgbouncer.Session: "1"} {
		db := rig.Postgres(t).OwnedDatabase(t, realpg.OwnedOptions{})
		c := open(t, realpgbouncer.Start(t, db.DSN, realpgbouncer.Options{Mode: mode}).DSN())
		leave, err := c.Enter(t.Context(), "s1", 1)
		locks := sql(t, db.DSN, `select count(*)::text from pg_locks where locktype = 'advisory' and objid::int > 0
and database = (select oid from pg_database where datname = current_database())`)
		if locks != want || errors.Is(err, errNoDoor) != (want == "0") {
			t.Errorf("%s pooling: %s locks, %v", mode, locks, err)
		}
		if err == nil {
			leave()
		}
	}
}

func TestAKnownTopologyIsNotSentAgain(t *testing.T) {
	t.Parallel()
	c := open(t, rig.Postgres(t).OwnedDatabase(t, realpg.OwnedOptions{}).DSN)
	if _, _, err := c.Create(t.Context(), rec(3, "a")); err != nil {
		t.Fatal(err)
	}
	for _, k := range []struct{ known, want Record }{
		{rec(3, "a"), Record{Epoch: 3, Digest: "a"}},
		{rec(2, "a"), rec(3, "a")},
		{rec(4, "a"), rec(3, "a")},
		{rec(3, "of another cluster"), rec(3, "a")},
	} {
		got, found, err := c.LoadUnless(t.Context(), k.known.Epoch, k.known.Digest)
		if err != nil || !found || !got.equal(k.want) {
			t.Errorf("knowing %d/%s: %+v, %v", k.known.Epoch, k.known.Digest, got, err)
		}
	}
}
