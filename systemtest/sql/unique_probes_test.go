package sql

import (
	"errors"
	"fmt"
	"sync"
	"testing"

	"ringside/internal/each"
	"ringside/internal/rig"
)

const (
	probingClients = 6
	// probingRows is how many rows each client inserts.
	probingRows = 10
)

// A new value costs each other shard one prepared probe, and an unchanged one none. Of the clients that race for a
// value one gets it (P10), also while the shards get direct DDL.
func TestProbesOfUniqueValues(t *testing.T) {
	t.Parallel()
	c := start(t, plan{
		shards: 3, sidecars: 2, settings: map[string]string{"track_functions": "pl"},
		schema:  `create table people (k bigint primary key, email text unique, n int not null default 0)`,
		sharded: map[string]string{"people": "k"},
	})
	var clients [probingClients]*client
	for i := range clients {
		clients[i] = connect(t, dsn(c.Sidecars[i%2].Postgres, "app", "app"))
	}
	together := func(work func(i int, c *client) error) {
		var errs [probingClients]error
		var all sync.WaitGroup
		for i, c := range clients {
			all.Go(func() { errs[i] = work(i, c) })
		}
		all.Wait()
		rig.Must(t, errors.Join(errs[:]...))
	}

	keys := c.keysOn(0, 1, probingClients*probingRows)
	together(func(i int, c *client) error {
		for _, key := range keys[i*probingRows:][:probingRows] {
			for _, sql := range []string{
				`insert into people (k, email) values ($1, $2)`, `update people set email = $2, n = 1 where k = $1`,
			} {
				if _, err := c.try(sql, key, fmt.Sprint(key, "@example.com")); err != nil {
					return err
				}
			}
		}
		return nil
	})
	for shard := 1; shard < 3; shard++ {
		admin := connect(t, c.direct(shard, "postgres"))
		const tried = `(select n_tup_ins from pg_stat_user_tables where relname = 'people')`
		admin.await("t", fmt.Sprintf(`select %s >= %d`, tried, len(keys))) // sessions report their counts late
		admin.want(fmt.Sprint(len(keys), "|0"), `select `+tried+`, count(*) from pg_stat_user_functions
			where funcname = 'try_rows'`)
	}

	// DDL that queues for an exclusive lock would close a real cycle of waits, which ends with 40P01:
	//
	//  1. A writes on s1, and B writes the same value on s2. The DDL waits on s1 for A.
	//  2. B's probe of s1 queues behind the DDL, and A's probe of s2 waits for B.
	const exclusively = `lock people nowait; `
	ddl := []string{
		`analyze people`, `create index concurrently by_n on people (n)`,
		exclusively + `alter table people alter n set default 2`, `reindex table concurrently people`,
		exclusively + `drop index by_n`,
	}
	rounds := 3 * len(ddl)
	var unused [3][]int64 // by shard
	for shard := range unused {
		unused[shard] = c.keysOn(shard, 1_000_000, rounds*probingClients)
	}
	for round := range rounds {
		address := fmt.Sprint("raced", round)
		var migrating sync.WaitGroup
		var migrationErr error
		admin := connect(t, c.direct(round/len(ddl), "postgres"))
		migrating.Go(func() {
			for busy := true; busy; busy = sqlState(migrationErr) == "55P03" {
				_, migrationErr = admin.try(ddl[round%len(ddl)])
			}
		})
		var won [probingClients]bool
		together(func(i int, client *client) error {
			key := unused[i%3][round*probingClients+i]
			_, err := client.try(`insert into people (k, email) values ($1, $2)`, key, address)
			if won[i] = err == nil; won[i] || sqlState(err) == "23505" {
				return nil
			}
			return fmt.Errorf("beside %s: %w", ddl[round%len(ddl)], err)
		})
		migrating.Wait()
		rig.Must(t, migrationErr)
		admin.close()
		winners := len(each.Filter(won[:], func(w bool) bool { return w }))
		holders := clients[0].exec(`select count(*) from people where email = $1`, address)
		if winners != 1 || holders != "1" {
			t.Fatalf("%s: %d clients were given it, and %s rows have it", address, winners, holders)
		}
	}
}
