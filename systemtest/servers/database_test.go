package servers

import (
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"

	"ringside/internal/rig"
)

// newDatabase returns the connection string of a database on the server that all tests share. Its table users has
// rowCount rows with the given name.
func (r *fixture) newDatabase(name string) string {
	r.Helper()
	dsn := rig.Postgres(r).Database(r)
	conn := r.connect(dsn)
	defer conn.Close(r.Context())
	_, err := conn.Exec(r.Context(), "create table public.users (id bigint primary key, name text, visits bigint)")
	r.must(err)
	const fill = "insert into public.users select i, $1, 0 from generate_series(0, $2::int - 1) i"
	_, err = conn.Exec(r.Context(), fill, name, rowCount)
	r.must(err)
	return dsn
}

// withRows gives a plan a shard, whose database holds the catalog too.
func (r *fixture) withRows(p plan) plan {
	r.Helper()
	return r.withRowsNamed("user", p)
}

// withRowsNamed is withRows for a test that has to tell the rows of two clusters apart.
func (r *fixture) withRowsNamed(name string, p plan) plan {
	r.Helper()
	p.shard = r.newDatabase(name)
	p.catalog = p.shard
	return p
}

// withRowsIf is for the tests of withAndWithoutRows.
func (r *fixture) withRowsIf(rows bool, p plan) plan {
	r.Helper()
	if rows {
		return r.withRows(p)
	}
	return p
}

func (r *fixture) connect(dsn string) *pgx.Conn {
	r.Helper()
	conn, err := pgx.Connect(r.Context(), dsn)
	r.must(err)
	return conn
}

// query returns the one text that a statement gives.
func (r *fixture) query(dsn, statement string) (text string) {
	r.Helper()
	conn := r.connect(dsn)
	defer conn.Close(r.Context())
	r.must(conn.QueryRow(r.Context(), statement).Scan(&text))
	return text
}

// administer runs statements as the superuser, outside the databases of the tests.
func (r *fixture) administer(statements string) error {
	r.Helper()
	conn := r.connect(rig.Postgres(r).AdminDSN())
	defer conn.Close(r.Context())
	_, err := conn.Exec(r.Context(), statements)
	return err
}

func (r *fixture) databaseName(dsn string) string {
	r.Helper()
	config, err := pgx.ParseConfig(dsn)
	r.must(err)
	return config.Database
}

// closeDatabase ends the sessions of a database, and refuses new ones until the test calls reopen.
func (r *fixture) closeDatabase(dsn string) (reopen func()) {
	r.Helper()
	name := r.databaseName(dsn)
	r.must(r.administer("alter database " + name + " allow_connections false"))
	r.eventually(func() error {
		return equal(r.query(rig.Postgres(r).AdminDSN(),
			"select count(pg_terminate_backend(pid))::text from pg_stat_activity where datname = '"+name+"'"), "0")
	})
	return func() {
		r.Helper()
		r.must(r.administer("alter database " + name + " allow_connections true"))
	}
}

// swapDatabases gives two databases each other's names: each connection string then leads to the other one's data, as
// when a host name is pointed to the wrong server.
func (r *fixture) swapDatabases(a, b string) {
	r.Helper()
	reopenA, reopenB := r.closeDatabase(a), r.closeDatabase(b)
	const swap = "alter database %[1]s rename to %[1]s_aside; alter database %[2]s rename to %[1]s; " +
		"alter database %[1]s_aside rename to %[2]s"
	r.must(r.administer(fmt.Sprintf(swap, r.databaseName(a), r.databaseName(b))))
	reopenA()
	reopenB()
}

// awaitSlot returns the names of the replication slots in the shard's database, once the sidecar follows one.
func (s *sidecar) awaitSlot() (names string) {
	s.r.Helper()
	s.r.eventually(func() error {
		names = s.r.query(s.cluster.shard, `select coalesce(string_agg(slot_name, ' '), '') from pg_replication_slots
			where database = current_database() and active and confirmed_flush_lsn is not null`)
		if names == "" {
			return errors.New("no replication slot is followed")
		}
		return nil
	})
	return names
}
