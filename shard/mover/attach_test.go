package mover

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"ringside/internal/rig"
)

// Guards P9: behind an open reader, Attach does not stay queued with the table's writers behind it.
func TestAttachLetsWritersPassAnOpenReader(t *testing.T) {
	t.Parallel()
	s := newSoleShard(t, rig.Postgres(t), `create table users (id int primary key)`)
	reader := s.session(s.DSN, `begin; select from users`)
	process := fmt.Sprint("process ", reader.PgConn().PID())
	err := alterTable(t.Context(), s.session(s.DSN, ``), "users", nil, func(t *tableSession) error {
		t.patience = tableLockPause
		return t.briefly(context.Background(), t.whole(), blockAll, `select`)
	})
	if err == nil || !strings.Contains(err.Error(), process) {
		t.Errorf("out of patience: %v, want that it waits for %s", err, process)
	}

	done := make(chan error, 1)
	go func() { done <- s.Attach(t.Context(), "s1", "users", "id") }()
	s.await(`exists (select from pg_stat_activity where datname = current_database() and pid <> pg_backend_pid()
	and application_name = 'ringside mover' and query like '%virtualtransaction%')`)
	s.in(s.conn, `set statement_timeout = '30s'; insert into users values (1)`)
	s.in(reader, `commit`)
	s.must(<-done)
	s.wantState("users", "id t t t")

	// A repeat has nothing to do, and so waits for no writer.
	s.session(s.DSN, `begin; lock table users in row exclusive mode`)
	s.must(s.Attach(t.Context(), "s1", "users", "id"))
	s.in(s.conn, `select ringside.attach('users', 'id')`)
}

// The session of an attach that was killed goes on until its statement ends. A repeat waits for it.
func TestAttachAfterAnAttachThatIsUnderWay(t *testing.T) {
	t.Parallel()
	s := newSoleShard(t, rig.OwnPostgres(t, nil), `create table users (id int primary key)`)
	first := s.session(s.DSN, `begin; select ringside.attach('users', 'id')`)
	done := make(chan error, 2)
	direct := s.session(s.DSN, ``)
	go func() { done <- s.Attach(t.Context(), "s1", "users", "id") }()
	go func() {
		_, err := direct.Exec(t.Context(), `select ringside.attach('users', 'id')`)
		done <- err
	}()
	s.await(`select count(*) = 2 from pg_locks where not granted`)
	s.in(first, `commit`)
	s.must(<-done)
	s.must(<-done)
	s.wantState("users", "id t t t")
	s.want(`select count(*) from pg_index where indrelid = 'users'::regclass`, "2")
}

func TestDetachTableKeepsAColumnThatIsUsed(t *testing.T) {
	t.Parallel()
	s := newSoleShard(t, rig.Postgres(t), eventsByDay)
	for i, c := range []struct{ use, columns, indexes string }{
		{``, "2", "1"},
		{`create view v as select * from T`, "3", "1"},
		{`create index on T (ringside_vnode, n)`, "3", "2"},
		{`alter table T add check (ringside_vnode >= 0)`, "3", "1"},
	} {
		table := fmt.Sprint("t", i)
		s.in(s.conn, strings.ReplaceAll(`create table T (id int primary key, n int); insert into T values (1, 1);
select ringside.attach('T', 'id'); `+c.use, "T", table))
		s.must(s.DetachTable(t.Context(), "s1", table))
		if got := s.objects(table); !strings.HasSuffix(got, fmt.Sprintf(" %s %s 0", c.columns, c.indexes)) {
			t.Errorf("%s: left are %s, want %s columns, %s indexes and no trigger", c.use, got, c.columns, c.indexes)
		}
		s.want(`select n from `+table, "1")
	}
	s.must(s.Attach(t.Context(), "s1", "events", "tenant"))
	s.wantState("events", "tenant t t t")
	err := s.DetachTable(t.Context(), "s1", "events_1")
	if err == nil || !strings.Contains(err.Error(), "is a partition") {
		t.Errorf("of a partition: %v", err)
	}
	s.must(s.DetachTable(t.Context(), "s1", "events"))
	s.want(`select count(*) from pg_attribute a join pg_class c on c.oid = a.attrelid
where attname = 'ringside_vnode' and relname ~ '^events'`, "0")
}
