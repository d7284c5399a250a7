package servers

import (
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"

	"ringside/internal/rig"
)

// newDatabase returns the connection string of a database whose table users has rowCount rows with the given name.
func (r *fixture) newDatabase(name string) string {
	r.Helper()
	dsn := rig.Postgres(r).Database(r)
	conn := rig.Connect(r, dsn)
	defer conn.Close(r.Context())
	_, err := conn.Exec(r.Context(), "create table public.users (id bigint primary key, name text, visits bigint)")
	rig.Must(r, err)
	const fill = "insert into public.users select i, $1, 0 from generate_series(0, $2::int - 1) i"
	_, err = conn.Exec(r.Context(), fill, name, rowCount)
	rig.Must(r, err)
	return dsn
}

// withRows gives a plan a shard, whose database holds the catalog too.
func (r *fixture) withRows(p rig.Plan) rig.Plan {
	r.Helper()
	return r.withRowsNamed("user", p)
}

// withRowsNamed is withRows for a test that has to tell the rows of two clusters apart.
func (r *fixture) withRowsNamed(name string, p rig.Plan) rig.Plan {
	r.Helper()
	dsn := r.newDatabase(name)
	return withShard(p, dsn, dsn)
}

// withShard gives a plan a catalog, one shard and the keyspace of the table users.
func withShard(p rig.Plan, catalog, shard string) rig.Plan {
	p.Catalog, p.Shards = catalog, []rig.Shard{{DSN: shard}}
	p.Keyspaces = []string{`{ name: user, pattern: "user:{id:int}", table: users, ttl: 10m }`}
	p.Config += "\nview_ttl: 500ms" // a write fails if three polls of its shard each take longer
	return p
}

// withRowsIf is for the tests of withAndWithoutRows.
func (r *fixture) withRowsIf(rows bool, p rig.Plan) rig.Plan {
	r.Helper()
	if rows {
		return r.withRows(p)
	}
	return p
}

// query returns the one text that a statement gives.
func (r *fixture) query(dsn, statement string) (text string) {
	r.Helper()
	conn := rig.Connect(r, dsn)
	defer conn.Close(r.Context())
	rig.Must(r, conn.QueryRow(r.Context(), statement).Scan(&text))
	return text
}

// administer runs statements as the superuser, outside the databases of the tests.
func (r *fixture) administer(statements string) error {
	r.Helper()
	conn := rig.Connect(r, rig.Postgres(r).AdminDSN())
	defer conn.Close(r.Context())
	_, err := conn.Exec(r.Context(), statements)
	return err
}

func (r *fixture) databaseName(dsn string) string {
	r.Helper()
	config, err := pgx.ParseConfig(dsn)
	rig.Must(r, err)
	return config.Database
}

// closeDatabase ends the sessions of a database, and refuses new ones until the test calls reopen.
func (r *fixture) closeDatabase(dsn string) (reopen func()) {
	r.Helper()
	name := r.databaseName(dsn)
	rig.Must(r, r.administer("alter database "+name+" allow_connections false"))
	rig.Eventually(r, func() error {
		return equal(r.query(rig.Postgres(r).AdminDSN(),
			"select count(pg_terminate_backend(pid))::text from pg_stat_activity where datname = '"+name+"'"), "0")
	})
	return func() {
		r.Helper()
		rig.Must(r, r.administer("alter database "+name+" allow_connections true"))
	}
}

// swapDatabases gives two databases each other's names: each connection string then leads to the other one's data, as
// when a host name is pointed to the wrong server.
func (r *fixture) swapDatabases(a, b string) {
	r.Helper()
	reopenA, reopenB := r.closeDatabase(a), r.closeDatabase(b)
	const swap = "alter database %[1]s rename to %[1]s_aside; alter database %[2]s rename to %[1]s; " +
		"alter database %[1]s_aside rename to %[2]s"
	rig.Must(r, r.administer(fmt.Sprintf(swap, r.databaseName(a), r.databaseName(b))))
	reopenA()
	reopenB()
}

// awaitSlot returns the names of the replication slots in the shard's database, once the sidecar follows one.
func (s *sidecar) awaitSlot() (names string) {
	s.r.Helper()
	rig.Eventually(s.r, func() error {
		names = s.r.query(s.cluster.Plan.Shards[0].DSN, `select coalesce(string_agg(slot_name, ' '), '')
			from pg_replication_slots
			where database = current_database() and active and confirmed_flush_lsn is not null`)
		if names == "" {
			return errors.New("no replication slot is followed")
		}
		return nil
	})
	return names
}
