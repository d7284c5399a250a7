package sql

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"ringside/internal/movepause"
	"ringside/internal/rig"
	"ringside/sidecar/config"
)

const (
	shopClients = 6
	shopKeys    = 200
)

// shopPlan has the cached tables users and notes, and beside them tables that are not cached.
func shopPlan(spares int) plan {
	return plan{
		sidecars: 2, spares: spares, defaultLimits: true, sharded: map[string]string{"purses": "id", "receipts": "id"},
		schema: `create table purses (id bigint primary key, n bigint default 0, tag bigint);
create table receipts (id bigint, line bigserial, code bigint unique, primary key (id, line));
create table tills (id bigint primary key, n bigint default 0);
create table rates (id bigint primary key, n bigint default 0)`,
	}
}

// The clients pause, so that they leave the processors to other tests. In the next two tests they do not.
func TestAMoveFailsNoShortTransaction(t *testing.T) {
	t.Parallel()
	c := start(t, shopPlan(1))
	s := openShop(c)
	s.pause = 50 * time.Millisecond
	s.during("1 to 2 shards", func() { s.addShard(1) })
	t.Run("a holder of locks", func(t *testing.T) { moveBesideLocks(c.handle(t)) })
}

// The machine's speed decides how many transactions one move sees, so the test adds shards to new clusters until the
// moves have seen enough.
func TestAddingShardsFailsNoneOfTenThousandTransactions(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	for quick := 0; quick < 10_000 && !t.Failed(); {
		before := quick
		t.Run(fmt.Sprint("after ", quick), func(t *testing.T) {
			s := openShop(start(t, shopPlan(1)))
			s.during("1 to 2 shards", func() { s.addShard(1) })
			quick += s.quick
		})
		if quick == before {
			t.Fatal("no transaction took under 100 ms")
		}
	}
}

func TestNoKindOfMoveFailsAShortTransaction(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	c := start(t, shopPlan(2))
	s, run := openShop(c), c.First().MustRun
	s.during("1 to 2 shards", func() { s.addShard(1) })
	s.during("2 to 3 shards", func() { s.addShard(2) })
	s.during("a tenant", func() {
		for _, shard := range []string{"s2", "s1"} {
			run("override", "set", "1", shard, "--wait")
		}
		run("override", "clear", "1", "--wait")
	})
	s.during("a drain", func() {
		run("shard", "weight", "s3", "0", "--wait")
		run("move", "start", "--wait")
	})
	s.firstKind = len(shopKinds) - 1
	s.during("a removal, under writes of a reference table", func() { run("shard", "remove", "s3") })
	s.firstKind = 0
	for round := range 2 {
		s.during("there and back", func() {
			run("move", "start", "--vnodes", "0-32767", "--to", c.shards[round].Name, "--wait")
		})
	}
	run("move", "verify")
	printed := c.Sidecars[0].Printed() + c.Sidecars[1].Printed()
	t.Log(regexp.MustCompile(`(blocked|paused)=\S+`).FindAllString(printed, -1))
}

// A shop runs transactions of several statements, and repeats none.
type shop struct {
	*cluster
	committed []atomic.Int64 // of each of shopKinds
	firstKind int            // the clients leave out the kinds before it
	pause     time.Duration  // of each client after a transaction
	quick     int            // transactions of under 100 ms
}

// A shopKind is a transaction. All lock in one order, so none deadlocks: users, tills, notes, purses, rates.
type shopKind struct {
	run func(tx *shopTx, low, high int64)
	// adds is by how much it raises each column of shopSums.
	adds [6]int64
}

var shopSums = [...]string{
	`sum(visits) from users`, `sum(n) from tills`, `sum(body::int) from notes`, `sum(n) from purses`,
	`count(*) from receipts`, `sum(n) from rates`,
}

var shopKinds = []shopKind{
	{func(tx *shopTx, low, _ int64) { // a locked read-modify-write, and then a home table
		visits := tx.one(`select visits from users where id = $1 for update`, low)
		tx.one(`update users set visits = $2 where id = $1 returning 1`, low, visits+1)
		tx.one(`update tills set n = n + 1 where id = $1 returning 1`, low%3)
	}, [6]int64{0: 1, 1: 1}},
	{func(tx *shopTx, low, high int64) { // a transfer
		tx.one(`update purses set n = n - 5 where id = $1 returning 1`, low)
		tx.one(`update purses set n = n + 6 where id = $1 returning 1`, high)
	}, [6]int64{3: 1}},
	{func(tx *shopTx, low, high int64) { // a home table first
		tx.one(`update tills set n = n + 1 where id = $1 returning 1`, high%3)
		n := tx.one(`select n from purses where id = $1 for update`, low)
		tx.one(`update purses set n = $2 where id = $1 returning 1`, low, n+1)
	}, [6]int64{1: 1, 3: 1}},
	{func(tx *shopTx, low, _ int64) { // a scattered lock and write
		tx.one(`update notes set body = body::int + 1 where id = $1 returning 1`, low)
		tx.one(`select n from purses where tag = $1 for update`, low)
		tx.one(`update purses set n = n + 1 where tag = $1 returning 1`, low)
	}, [6]int64{2: 1, 3: 1}},
	{func(tx *shopTx, low, high int64) { // inserts with drawn ids and unique values
		tx.one(`select visits from users where id = $1`, high)
		tx.one(`insert into receipts (id, code) values ($1, $2) returning 1`, high, rand.Int64())
		tx.do(`insert into receipts (id) values ($1), ($2)`, low, high)
	}, [6]int64{4: 3}},
	{func(tx *shopTx, low, high int64) { // reads
		tx.one(`select visits from users where id = $1`, low)
		tx.one(`select n from purses where id = $1`, high)
		tx.one(`select visits from users where id = $1`, high)
	}, [6]int64{}},
	{func(tx *shopTx, low, _ int64) { // a reference table
		tx.one(`update users set visits = visits + 1 where id = $1 returning 1`, low)
		tx.one(`update rates set n = n + 1 where id = $1 returning 1`, low)
	}, [6]int64{0: 1, 5: 1}},
}

func openShop(c *cluster) *shop {
	connect(c, c.endpoint()).exec(fmt.Sprintf(`insert into users (id) select generate_series(1, %[1]d);
insert into purses (id, tag) select i, i from generate_series(1, %[1]d) i;
insert into notes select generate_series(1, %[1]d), '0';
insert into rates select generate_series(1, %[1]d);
insert into tills select generate_series(0, 2)`, shopKeys))
	c.First().MustRun("table", "reference", "rates", "--wait")
	return &shop{cluster: c, committed: make([]atomic.Int64, len(shopKinds))}
}

func (s *shop) addShard(i int) {
	s.admin(i, `drop table users, orders, notes, purses, receipts, tills, rates`)
	env := []string{"RINGSIDE_TOKEN=" + s.Token, "PATH=" + filepath.Dir(s.postgresTool("pg_dump"))}
	rig.Command{Env: env}.Run(s, s.First().Binary, "shard", "add", s.shards[i].Name, config.DSN(s.shards[i].DSN()).Bare(),
		"--copy-schema", "--move", "--wait", "--admin", s.First().Admin, "--timeout=1m").Succeeds()
	connect(s, s.direct(i, "app")).want("t", `select count(*) > $1 from purses`, shopKeys/5)
}

// during runs the clients for as long as a change takes, and then checks the sums.
func (s *shop) during(name string, change func()) {
	var clients sync.WaitGroup
	var over atomic.Bool
	stop := func() {
		over.Store(true)
		clients.Wait()
	}
	defer stop()
	took := make([][]time.Duration, shopClients)
	for i := range took {
		app := connect(s, dsn(s.Sidecars[i%2].Postgres, "app", "app"))
		clients.Go(func() {
			defer app.close()
			for !over.Load() && !app.IsClosed() {
				took[i] = append(took[i], s.transact(app))
				time.Sleep(s.pause)
			}
		})
	}
	began := time.Now()
	change()
	stop()
	all := slices.Sorted(slices.Values(slices.Concat(took...)))
	quick, _ := slices.BinarySearch(all, 100*time.Millisecond)
	s.quick += quick
	s.Logf("%s: %v, %d transactions, %d under 100 ms, the slowest %v",
		name, time.Since(began), len(all), quick, all[len(all)-1])
	s.checkSums()
}

func (s *shop) checkSums() {
	app := connect(s, s.endpoint())
	defer app.close()
	for column, sum := range shopSums {
		var want int64
		for i, kind := range shopKinds {
			want += kind.adds[column] * s.committed[i].Load()
		}
		app.want(fmt.Sprint(want), `select `+sum)
	}
}

// transact runs one transaction, and returns its duration. The key 1 is a busy tenant.
func (s *shop) transact(app *client) time.Duration {
	kind := s.firstKind + rand.N(len(shopKinds)-s.firstKind)
	low := max(1, rand.Int64N(shopKeys+20)-20)
	tx, began := &shopTx{app: app, simple: rand.N(2) == 0}, time.Now()
	tx.do(`begin`)
	shopKinds[kind].run(tx, low, low+1+rand.N(shopKeys-low))
	tx.do(`commit`)
	took := time.Since(began)
	switch {
	case tx.err == nil:
		s.committed[kind].Add(1)
		return took
	case sqlState(tx.err) == "40001" && took >= movepause.Short: // a busy machine has made it a long one
		s.Logf("a long transaction, after %v: %v", took, tx.err)
	default:
		s.Errorf("a transaction of kind %d, after %v: %v", kind, took, tx.err)
	}
	if _, err := app.try(`rollback`); err != nil {
		s.Errorf("rollback: %v", err)
	}
	return took
}

// A shopTx skips all statements after its first error.
type shopTx struct {
	app    *client
	simple bool // the protocol
	err    error
}

func (tx *shopTx) do(sql string, values ...int64) string {
	if tx.err != nil {
		return ""
	}
	var args []any
	for i, value := range values {
		if tx.simple {
			sql = strings.ReplaceAll(sql, fmt.Sprint("$", i+1), fmt.Sprint(value))
		} else {
			args = append(args, value)
		}
	}
	rows, err := tx.app.try(sql, args...)
	if err != nil {
		tx.err = fmt.Errorf("%s: %w", sql, err)
	}
	return rows
}

// one runs a statement that must return one number.
func (tx *shopTx) one(sql string, values ...int64) int64 {
	n, err := strconv.ParseInt(tx.do(sql, values...), 10, 64)
	if tx.err == nil && err != nil {
		tx.err = errors.Join(errors.New(sql), err)
	}
	return n
}

// moveBesideLocks moves a key beside two long transactions. One has used the key, and must not hold the move up, since
// it has no fence. The other has only a session on the source, and afterwards locks rows whose keys the sidecar does
// not know.
func moveBesideLocks(c *cluster) {
	c.keepFromResting()
	key := c.keysOn(0, 1, 1)[0]
	doomed, spared := connect(c, c.endpoint()), connect(c, c.endpoint())
	doomed.exec(`begin`)
	doomed.exec(`update purses set n = n + 1 where id = $1`, key)
	spared.exec(`begin; update tills set n = n + 1`)
	c.First().MustRun("override", "set", fmt.Sprint(key), "s2", "--wait")
	doomed.wantError("40001", `commit`)
	spared.want(fmt.Sprint(key), `select id from purses where tag = $1 for update`, key)
	spared.exec(`commit`)
}
