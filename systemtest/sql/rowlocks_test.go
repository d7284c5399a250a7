package sql

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"

	"ringside/internal/rig"
)

const lockedTables = `
create table jobs (id int primary key, name text collate "en-x-icu", rank int, done bool not null default false);
create index on jobs (id) where not done;
create table steps (id int, n int, primary key (id, n));
create table copies (id int primary key);
create table floats (id int primary key, f4 real, f8 float8);
create view open_jobs as select name, rank from jobs where not done`

const lockedRows = `
insert into jobs select i, chr(65 + i % 26 + 32 * (i % 2)) || i, i * 37 % 200, i % 10 = 0 from generate_series(1, 200) i;
insert into steps select i, n from generate_series(1, 200, 3) i, generate_series(1, 2) n`

// A lockSide is the cluster or one server with the same rows.
type lockSide struct {
	client, blocker *client
	servers         []*client // that have its rows
	wire            *wire
}

// locked lists the jobs that are locked against each strength.
func (s lockSide) locked() (all []string) {
	for _, strength := range []string{"update", "no key update", "share", "key share"} {
		var ids []int
		for _, server := range s.servers {
			sql := "select id from jobs except select * from (select id from jobs for " + strength + " skip locked) free"
			for id := range strings.FieldsSeq(server.exec(sql)) {
				n, _ := strconv.Atoi(id)
				ids = append(ids, n)
			}
		}
		slices.Sort(ids)
		all = append(all, fmt.Sprint(strength, ids))
	}
	return all
}

func (s lockSide) awaitWaiter(t *testing.T) {
	const waits = "select count(*) > 0 from pg_stat_activity where wait_event = 'transactionid' and datname = current_database()"
	rig.Await(t, "the query waits for a row", func() bool {
		return slices.ContainsFunc(s.servers, func(server *client) bool { return server.exec(waits) == "t" })
	})
}

// Promise P10: a query across shards locks the rows that one server would, in its order.
func TestRowLocksAcrossShards(t *testing.T) {
	t.Parallel()
	c := start(t, plan{
		sidecars: 2, shards: 3, schema: lockedTables, config: "invalidation: off",
		sharded: map[string]string{"jobs": "id", "steps": "id", "copies": "id", "floats": "id"},
	})
	single := createSingleServer(c, "single")
	single.exec(lockedTables)
	sides := []lockSide{{servers: []*client{single}}, {}}
	for i, dsn := range []string{singleServer(c, "single"), c.endpoint()} {
		sides[i].client, sides[i].blocker, sides[i].wire = connect(t, dsn), connect(t, dsn), dial(t, dsn)
		sides[i].client.exec(lockedRows)
	}
	for shard := range c.shards {
		sides[1].servers = append(sides[1].servers, connect(t, c.direct(shard, "app")))
	}
	same := func(t *testing.T, what string, run func(s lockSide) string) {
		t.Helper()
		want := run(sides[0])
		if err := differ(what, run(sides[1]), want); err != nil {
			t.Error(err)
		}
	}

	t.Run("the same rows", func(t *testing.T) {
		for _, sql := range []string{
			"select id from jobs order by id limit 2 for update",
			"select id from jobs where not done order by id desc limit 5 offset 3 for no key update",
			"select * from jobs where id > 99 order by rank limit 70 for share",
			"select name from jobs where id > 99 order by name desc limit 40 for key share",
			"select id from jobs where id > 99 order by rank offset 95 for update",
			"select id from jobs order by id limit 0 for update",
			"select id from jobs order by id limit 1 + 1 for update nowait",
			"select id from jobs order by id limit 3 for update nowait",
			"select id from jobs order by id limit 4 for update skip locked",
			"select id, name from jobs order by name limit 50 offset 5 for share skip locked",
			"select id from jobs order by rank for update skip locked",
			"select id from jobs where id between 3 and 99 order by id limit 1 for update skip locked",
			"select id from jobs where id in (150, 2, 170, 101) order by id for update",
			"select * from open_jobs order by rank desc limit 6 for update skip locked",
			"select j.id, s.n from jobs j left join steps s using (id) order by 1, 2 limit 7 for update of j skip locked",
			"select j.id, s.n from jobs j join steps s using (id) order by 1 desc, 2 limit 3 for share of s for update of j",
			"select id from jobs j where not exists (select from steps where id = j.id) order by id desc limit 3 for update",
			"insert into copies select id from jobs order by id limit 3 for update skip locked returning id",
		} {
			same(t, sql, func(s lockSide) string {
				s.blocker.exec("begin; select id from jobs where id between 3 and 99 for update")
				s.client.exec("begin")
				rows, err := s.client.try(sql)
				s.blocker.exec("rollback")
				defer s.client.exec("rollback")
				if err != nil {
					return sqlState(err)
				}
				return fmt.Sprint(rows, s.locked())
			})
		}
	})
	t.Run("as many rows without an order", func(t *testing.T) {
		for _, clauses := range []string{"limit 1 for update", "limit 90 offset 5 for update skip locked", "for update"} {
			same(t, clauses, func(s lockSide) string {
				rows := s.client.exec("begin; select id from jobs " + clauses)
				defer s.client.exec("rollback")
				return fmt.Sprint(len(strings.Fields(rows)), len(strings.Fields(s.locked()[0])))
			})
		}
	})
	t.Run("only the rows that are fetched", func(t *testing.T) {
		for _, sql := range []string{"select 1 from jobs order by id for update skip locked", "select 1 from jobs for update"} {
			same(t, sql, func(s lockSide) (got string) {
				s.wire.query("begin")
				defer s.wire.query("rollback")
				s.wire.ask(msgParse("", sql), msgBind("p", ""), &pgproto3.Sync{})
				for range 2 {
					got += s.wire.ask(msgExecute("p", 3), &pgproto3.Sync{})
					got += strconv.Itoa(len(strings.Fields(s.locked()[0])))
				}
				return got
			})
		}
	})
	t.Run("a wait, and the condition again", func(t *testing.T) {
		for change, undo := range map[string]string{
			"update jobs set done = true where id = 4":  "update jobs set done = false where id = 4",
			"update jobs set rank = -rank where id = 4": "update jobs set rank = -rank where id = 4",
			"delete from jobs where id = 4":             "insert into jobs values (4, 'E4', 148)",
		} {
			same(t, change, func(s lockSide) string {
				s.blocker.exec("begin; " + change)
				answer := make(chan string)
				go func() {
					answer <- fmt.Sprint(s.client.try("begin; select id, rank from jobs where not done order by id limit 6 for update"))
				}()
				s.awaitWaiter(t)
				meanwhile := s.locked()
				s.blocker.exec("commit")
				defer s.client.exec("rollback; " + undo)
				return fmt.Sprint(meanwhile, <-answer, s.locked())
			})
		}
	})
	t.Run("a row that gets another primary key is not passed over", func(t *testing.T) {
		s := sides[1]
		s.client.exec("grant select (id, n), update (n) on steps to other")
		for _, role := range []string{"app", "other"} {
			s.blocker.exec("begin; update steps set n = 9 where id = 4 and n = 1")
			failed := make(chan error)
			go func() {
				_, err := s.client.try("set local role " + role + "; select id, n from steps order by id, n limit 4 for update")
				failed <- err
			}()
			s.awaitWaiter(t)
			s.blocker.exec("commit")
			if err := <-failed; sqlState(err) != "40001" {
				t.Errorf("%s gets %v, want 40001", role, err)
			}
			s.client.exec("update steps set n = 1 where id = 4 and n = 9")
		}
	})
	t.Run("a join with a list locks the first rows of its order", func(t *testing.T) {
		const listed = "select id from jobs join unnest(array[2, 1]) u (n) on id = n order by id %s for update of jobs"
		sides[1].client.want("1", fmt.Sprintf(listed, "limit 1"))
		sides[1].client.wantError("0A000", fmt.Sprintf(listed, "offset 1"))
		sides[1].client.want("1\n2", fmt.Sprintf(listed, ""))
	})
	t.Run("one order has no deadlocks", func(t *testing.T) {
		together(t, c, 4, func(worker *client, _ int) error {
			for range rig.Size(10, 300) {
				if _, err := worker.try("begin; select id from jobs where id < 9 order by id for update; commit"); err != nil {
					return err
				}
			}
			return nil
		})
	})
	t.Run("floating-point sums", func(t *testing.T) { compareFloatSums(t, c, single) })
	t.Run("a queue", func(t *testing.T) { workOffQueue(t, c, rig.Size(200, 10_000)) })
}

// together runs clients at the same time, on all sidecars in turn.
func together(t *testing.T, c *cluster, clients int, run func(c *client, number int) error) {
	var all sync.WaitGroup
	for i := range clients {
		worker := connect(t, dsn(c.Sidecars[i%len(c.Sidecars)].Postgres, "app", "app"))
		all.Go(func() {
			defer worker.close()
			if err := run(worker, i); err != nil {
				t.Error(err)
			}
		})
	}
	all.Wait()
}

// workOffQueue has eight workers take each job once. Each holds at most one, so a worker that finds none while eight or
// more are open has missed a free one.
func workOffQueue(t *testing.T, c *cluster, jobs int) {
	const workers = 8
	const take = "select id from jobs where not done order by id limit 1 for update skip locked"
	admin := connect(t, c.endpoint())
	admin.exec("delete from jobs")
	admin.exec(fmt.Sprintf("insert into jobs (id, rank) select i, 0 from generate_series(1, %d) i", jobs))
	admin.exec("analyze jobs")
	if jobs > 1000 { // a shard finds the first of so many candidates by the index, as one server would
		const read = "/* ringside: shard=s2 */ select seq_tup_read + idx_tup_fetch from pg_stat_xact_user_tables " +
			"where relname = 'jobs'"
		before := admin.exec("begin; select count(*) from jobs where id < 0; " + read)
		admin.exec(take)
		admin.want("t", strings.Replace(read, " from ", " < 100 + "+before+" from ", 1))
		admin.exec("rollback")
	}
	taken := make([]int, workers)
	together(t, c, workers, func(worker *client, number int) error {
		for ; ; taken[number]++ {
			id, err := worker.try("begin; " + take)
			if err != nil {
				return err
			}
			if id == "" {
				open, err := worker.try("rollback; select count(*) from jobs where not done")
				if n, _ := strconv.Atoi(open); n >= workers {
					return fmt.Errorf("a worker has found no job, and then %d are open", n)
				}
				return err
			}
			if _, err := worker.try("update jobs set done = true, rank = rank + 1 where id = " + id + "; commit"); err != nil {
				return err
			}
		}
	})
	admin.want(fmt.Sprintf("%d|1|1", jobs), "select count(*) filter (where done), min(rank), max(rank) from jobs")
	t.Logf("%d jobs were taken once each, by worker %v", jobs, taken)
}

// compareFloatSums shows that one server's digits depend on its plan, and that the cluster's are those of a server that
// adds each shard's rows first, as parallel workers do with theirs.
func compareFloatSums(t *testing.T, c *cluster, single *client) {
	const fill = "insert into floats select i, sqrt(i) * 10 ^ (i % 7), sqrt(i) * 10 ^ (i % 7) " +
		"from generate_series(600, 1, -1) i"
	const sums = "select sum(f4), avg(f4), sum(f8), avg(f8) from floats where id > 0"
	endpoint := connect(t, c.endpoint())
	single.exec(fill)
	endpoint.exec(fill)
	byTable := single.exec("set enable_indexscan = off; set enable_bitmapscan = off; " + sums)
	byIndex := single.exec("set enable_indexscan = on; set enable_seqscan = off; " + sums)
	if t.Logf("one server gives %s by its table, and %s by its index", byTable, byIndex); byTable == byIndex {
		t.Error("one server's digits do not depend on its plan")
	}

	const parts = "select sum(f4), sum(f4::float8), sum(f8), count(*) from floats"
	var groups []string
	for shard := range c.shards {
		row := connect(t, c.direct(shard, "app")).exec(parts)
		groups = append(groups, "('"+strings.ReplaceAll(row, "|", "', '")+"')")
	}
	var possible []string
	for first := range groups { // addition commutes, so only the last group matters
		rows := strings.Join(slices.Concat(groups[first:], groups[:first]), ", ")
		possible = append(possible, single.exec(`select sum(a::real), sum(b::float8) / sum(n::int), sum(c::float8),
			sum(c::float8) / sum(n::int) from (values `+rows+`) v (a, b, c, n)`))
	}
	if got := endpoint.exec(strings.TrimSuffix(sums, " where id > 0")); !slices.Contains(possible, got) {
		t.Errorf("got %s, want one of %q", got, possible)
	}
	for _, value := range []string{"-0", "NaN", "Infinity", "0.1"} {
		sql := fmt.Sprintf(`update floats set f4 = '%s', f8 = '%[1]s' where id < 3;
			select sum(f4), avg(f4), sum(f8), avg(f8), pg_typeof(sum(f4)), pg_typeof(avg(f4)) from floats where id < 3`, value)
		got, err := endpoint.try(sql)
		rig.Must(t, cmp.Or(err, differ(sql, got, single.exec(sql))))
	}
}
