package guest

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"ringside/internal/rig"
)

var shardedRows = flag.Int("sharded-rows", 1_000_000, "rows of the table in BenchmarkTableShard")

// Guards P9: `table shard` holds no write up for longer than 250 ms, also when it has to wait for an open transaction,
// and leaves the columns and the file of the table as they are. Each case runs once, whatever b.N is.
func BenchmarkTableShard(b *testing.B) {
	const plain = `create table big (id bigint primary key, n bigint, note text)`
	const partitioned = plain + ` partition by hash (id);
create table big_0 partition of big for values with (modulus 2, remainder 0);
create table big_1 partition of big for values with (modulus 2, remainder 1)`
	const reader, writer = `select from big where id = 1`, `insert into big values (0)`
	for _, c := range []struct{ name, table, open string }{
		{"alone", plain, ""},
		{"open-reader", plain, reader},
		{"open-writer", plain, writer},
		{"partitioned-open-writer", partitioned, writer},
	} {
		b.Run(c.name, func(b *testing.B) { shardUnderWrites(b, c.table, c.open) })
	}
}

// shardUnderWrites shards a table beside writers, and beside transactions of 2 s that begin with the statement open.
func shardUnderWrites(b *testing.B, table, open string) {
	c := start(b, plan{ownServer: true, schema: table + fmt.Sprintf(
		`; insert into big select n, 0, md5(n::text) from generate_series(1, %d) n`, *shardedRows)})
	db := c.databases[0]
	db.exec(`vacuum analyze big`)
	shape := func() string {
		return db.query(`select (select string_agg(k, ' ') from (select * from big limit 1) r,
	json_object_keys(row_to_json(r)) k) || (select string_agg(' ' || relfilenode, '' order by oid) from pg_class
	where relname ~ '^big' and relkind = 'r')`)
	}
	before := shape()

	ctx, stop := context.WithCancel(b.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer stop()
	// repeat runs statements with pauses until the end, and returns the longest time that one took.
	repeat := func(pause time.Duration, next func() string) *time.Duration {
		conn, longest := rig.Connect(c.t, db.DSN), new(time.Duration)
		running.Go(func() {
			for ; ctx.Err() == nil; time.Sleep(pause) {
				began := time.Now()
				if _, err := conn.Exec(b.Context(), next()); err != nil {
					b.Error(err)
					return
				}
				*longest = max(*longest, time.Since(began))
			}
		})
		return longest
	}
	update := func() string { return fmt.Sprint(`update big set n = n + 1 where id = `, 1+rand.N(*shardedRows)) }
	first, second := repeat(time.Millisecond, update), repeat(time.Millisecond, update)
	if open != "" {
		repeat(time.Second, func() string { return `begin; ` + open + `; select pg_sleep(2); rollback` })
	}

	began := time.Now()
	c.first().MustRun("table", "shard", "big", "--by", "id", "--wait")
	took := time.Since(began)
	stop()
	running.Wait()

	longest := max(*first, *second)
	b.ReportMetric(0, "ns/op") // leaves it out: most of the time goes to filling the table
	b.ReportMetric(took.Seconds(), "shard-s")
	b.ReportMetric(1000*longest.Seconds(), "longest-write-ms")
	if longest > 250*time.Millisecond {
		b.Errorf("a write took %v; the bound is 250ms", longest)
	}
	if after := shape(); after != before {
		b.Errorf("columns and files were %s, and are %s", before, after)
	}
	if got := db.query(`select (guarded and not indexed)::text from ringside.sharded_table`); got != "true" {
		b.Error("the table lacks its guard, or has an index")
	}
}
