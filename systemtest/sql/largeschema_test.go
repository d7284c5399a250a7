package sql

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"ringside/internal/rig"
)

// stampedSchema has a table whose writes need a reading of the system catalogs, since they run a trigger.
const stampedSchema = `
create table people (id bigint primary key, name text, updated_at timestamptz);
create function stamp() returns trigger language plpgsql as 'begin new.updated_at := now(); return new; end';
create trigger stamp before update on people for each row execute function stamp()`

// stampedPlan has default settings, and offers people on the Redis port and for cached results.
func stampedPlan() plan {
	return plan{
		shards: 2, schema: stampedSchema, sharded: map[string]string{"people": "id"}, defaultLimits: true,
		keyspaces: []string{`{ name: person, pattern: "person:{id:int}", table: people, value: row, ttl: 10m }`},
		endpoint:  []string{"cached_tables: [people]"}, config: "verify_rate: 0",
	}
}

// tenantSchema returns the DDL of a schema with 20 tables. Each has a sequence, two indexes and a foreign key.
func tenantSchema(n int) string {
	sql := fmt.Sprintf("set role app; create schema tenant%d; set search_path = tenant%[1]d;", n)
	for i := range 20 {
		sql += fmt.Sprintf(`create table t%d (id bigserial primary key, parent bigint references t%d, code text unique,
			amount numeric check (amount >= 0), created_at timestamptz not null default now());`, i, max(i-1, 0))
	}
	return sql
}

// Guards P6 and P11: whatever the size of the schema, row writes and cached results come back after a migration, and
// meanwhile nothing else fails. The log has the times, for docs/design/benchmarks.md.
func TestRowsAndResultsComeBackBesideALargeSchema(t *testing.T) {
	t.Parallel()
	c := start(t, stampedPlan())
	keys := []int64{c.keysOn(0, 1, 1)[0], c.keysOn(1, 1, 1)[0]}
	c.Plan.SQL = nil
	c.Add().MustStart() // without the SQL port
	rig.Soak(t)

	var shards sync.WaitGroup
	for shard := range 2 {
		admin := connect(t, c.direct(shard, "postgres"))
		shards.Go(func() {
			for n := range 300 {
				if _, err := admin.try(tenantSchema(n)); err != nil {
					t.Error(err)
				}
			}
		})
	}
	shards.Wait()
	port := connect(t, c.endpoint())
	direct := func(sql string) {
		c.admin(0, sql)
		c.admin(1, sql)
	}
	for _, m := range []struct {
		name, column string
		run          func(sql string)
	}{
		{"the schemas and a direct migration", "a", direct},
		{"a direct migration", "b", direct},
		{"a migration through the SQL port", "c", func(sql string) { port.exec(sql) }},
	} {
		began, cpu := time.Now(), c.serversCPU()
		m.run("alter table people add " + m.column + " text")
		committed := time.Now()
		var wrote time.Duration
		var writers sync.WaitGroup
		writers.Go(func() {
			c.awaitRowWrites(keys, m.column)
			wrote = time.Since(committed)
		})
		awaitCachedCount(c, "select count(*) from (select "+m.column+" from people) p")
		hit := time.Since(committed)
		writers.Wait()
		t.Logf("%s: the DDL took %.1f s; then row writes worked after %.1f s, and cached results after %.1f s; "+
			"the two servers used %.1f s of CPU", m.name, committed.Sub(began).Seconds(), wrote.Seconds(), hit.Seconds(),
			(c.serversCPU() - cpu).Seconds())
	}
	c.awaitStatusLine("system catalogs", false)
}

// awaitRowWrites returns when each sidecar has written a column of each row. Until then a write may only get TRYAGAIN,
// and a read that goes to the shard must be answered.
func (c *cluster) awaitRowWrites(keys []int64, column string) {
	var writers sync.WaitGroup
	for _, s := range c.Sidecars {
		for _, key := range keys {
			client := rig.DialRedis(c, s.Redis, 0)
			writers.Go(func() {
				absent := time.Now().UnixNano()
				for began := time.Now(); ; absent++ {
					reply := client.Try("HSET", fmt.Sprint("person:", key), column, "x")
					if _, err := strconv.Atoi(reply); err == nil {
						return
					}
					read := client.Try("EXISTS", fmt.Sprint("person:", absent))
					if !strings.Contains(reply, "TRYAGAIN") || read != "0" || time.Since(began) > rig.Limit {
						c.Errorf("sidecar %s answers a write with %q, and a read with %q", s.Name, reply, read)
						return
					}
				}
			})
		}
	}
	writers.Wait()
}

// awaitCachedCount repeats a query until the cache answers it.
func awaitCachedCount(c *cluster, sql string) {
	c.Helper()
	reader := connect(c, c.endpoint())
	defer reader.close()
	rig.Await(c, "a cached result of "+sql, func() bool {
		before := resultHits(c.First())
		reader.exec(sql)
		return resultHits(c.First()) > before
	})
}

// serversCPU returns the CPU time that the shards' processes have used, or 0 on a system without /proc.
func (c *cluster) serversCPU() (total time.Duration) {
	const tick = 10 * time.Millisecond
	const parent, firstTime, lastTime = 1, 11, 14 // fields after the name; the times include those of ended children
	paths, _ := filepath.Glob("/proc/[0-9]*/stat")
	for _, path := range paths {
		stat, err := os.ReadFile(path)
		if err != nil { // the process has ended
			continue
		}
		before, after, _ := strings.CutLast(string(stat), ")")
		pid, fields := strings.Fields(before)[0], strings.Fields(after)
		for _, shard := range c.shards {
			if server := strconv.Itoa(shard.PID()); pid == server || fields[parent] == server {
				for _, field := range fields[firstTime : lastTime+1] {
					ticks, _ := strconv.Atoi(field)
					total += time.Duration(ticks) * tick
				}
			}
		}
	}
	return total
}
