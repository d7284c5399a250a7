package origin

import (
	"errors"
	"testing"

	"github.com/jackc/pgx/v5"

	"ringside/internal/rig"
	"ringside/shard"
)

// begin begins a write of user 1 by view v.
func (f *fixture) begin(v shard.View) *Tx {
	f.t.Helper()
	pass, err := f.Admit(f.t.Context(), "s1")
	if err != nil {
		f.t.Fatal(err)
	}
	defer pass.Leave()
	tx, err := pass.Begin(f.t.Context(), v, upsert(f.t, key(f.t, users(f.t), "user:1"), `{"name":"x"}`))
	if err != nil {
		f.t.Fatal(err)
	}
	f.t.Cleanup(tx.abort)
	return tx
}

// Guards P4: each ending has its effect and releases the session, also if the transaction is repeated on another
// session after the ending was chosen.
func TestTheEndingsOfATx(t *testing.T) {
	t.Parallel()
	reason := errors.New("the caller's reason")
	f := newFixture(t, Config{}, usersTable)
	for _, c := range []struct {
		name   string
		end    func(*Tx) error
		err    error
		counts string // of the table and the outbox
	}{
		{"commit", func(tx *Tx) error { _, err := tx.Commit(); return err }, nil, "1 0"},
		{"outbox", func(tx *Tx) error { _, err := tx.CommitWithOutbox(); return err }, nil, "1 1"},
		{"rollback", func(tx *Tx) error { return tx.Rollback(reason) }, reason, "0 0"},
		{"rollback without a reason", func(tx *Tx) error { return tx.Rollback(nil) }, nil, "0 0"},
	} {
		for _, lost := range []bool{false, true} {
			f.exec(`delete from users; delete from ringside.outbox`)
			tx := f.begin(at)
			if n := f.Pools()[0].InUse; n != 1 {
				t.Errorf("%s: %d sessions in use after Begin", c.name, n)
			}
			if lost {
				_ = tx.session.Conn().PgConn().Conn().Close()
			}
			if err := c.end(tx); err != c.err {
				t.Errorf("%s, session lost %v: got %v, want %v", c.name, lost, err, c.err)
			}
			if _, err := tx.Commit(); !errors.Is(err, pgx.ErrTxClosed) {
				t.Errorf("%s: a second ending: %v", c.name, err)
			}
			got := f.text(`select (select count(*) from users) || ' ' || (select count(*) from ringside.outbox)`)
			if got != c.counts {
				t.Errorf("%s, session lost %v: counts %s, want %s", c.name, lost, got, c.counts)
			}
			rig.Await(t, "the session is released", func() bool { return f.Pools()[0].InUse == 0 })
		}
	}
}

func TestBeginDoesNotWaitForTheShard(t *testing.T) {
	t.Parallel()
	f := newFixture(t, Config{}, usersTable, `insert into users values (1, 'a')`)
	f.exec(`begin; select from users for update`)
	tx := f.begin(at)
	rig.Await(t, "the statement waits for the row", func() bool {
		return f.text(`select count(*)::text from pg_locks where pg_backend_pid() = any(pg_blocking_pids(pid))`) != "0"
	})
	f.exec(`rollback`)
	if out, err := tx.Commit(); err != nil || !out.Applied {
		t.Errorf("%+v, %v", out, err)
	}
}

func TestRollbackReportsTheShardsRefusalFirst(t *testing.T) {
	t.Parallel()
	f := newFixture(t, Config{}, usersTable)
	err := f.begin(shard.View{Epoch: at.Epoch - 1, Phase: shard.Done}).Rollback(errors.New("the caller's reason"))
	if _, stale := errors.AsType[*shard.StaleViewError](err); !stale {
		t.Errorf("got %v", err)
	}
}
