package sql

import (
	"cmp"
	"errors"
	"fmt"
	"strings"
	"testing"

	"ringside/internal/local/realpg"
	"ringside/internal/local/realpgbouncer"
	"ringside/internal/rig"
	"ringside/ring"
)

// While a shard is at rest, a transaction takes one fence in place of all ownership checks, and its plain writes skip
// the guard. These tests are of promise P4 for such transactions. TestAMoveBeforeEachMessageOfAPlainWrite has the
// races.

const (
	fencedStatements = "ringside_sql_fenced_statements_total"
	fenceHoldersSQL  = `select count(*) from pg_locks where relation = 'ringside.rest'::regclass`
	restsSQL         = `select ringside.rest_index()::text !~ 'rests_not$'`

	// These take a check out of a shard's schema.
	nobodyIsAwaited = `create or replace function ringside.rest_holder() returns text language sql as 'select null'`
	restNeverEnds   = `create or replace function ringside.name_rest(wanted text) returns void language plpgsql as $$
begin
	if wanted <> 'rests_not' and to_regclass('ringside.' || wanted) is null then
		execute format('create index %I on ringside.owner_digest (one) where false', wanted);
	end if;
end $$;
do $$ begin -- nor is a name looked for that has stayed
	execute replace(pg_get_functiondef('ringside.await_rest_holders'::regproc), '^rests_', '^none_');
end $$`
)

// keepFromResting has transactions go as they do while a move is under way: they are checked statement by statement,
// and no move waits for them.
func (c *cluster) keepFromResting() {
	c.Helper()
	for shard := range c.shards {
		c.admin(shard, `do $$ begin
	if to_regproc('ringside.rest_name') is not null then
		lock table ringside.part; -- begin_rest asks again when it has its lock
		create or replace function ringside.rest_name() returns text language sql as 'select null';
		perform ringside.name_rest('rests_not');
	end if;
end $$`)
	}
}

// awaitFenced returns when a sidecar's reads of a key go behind the fence.
func (c *cluster) awaitFenced(s *rig.Sidecar, key string) {
	c.Helper()
	app := connect(c, dsn(s.Postgres, "app", "app"))
	defer app.close()
	rig.Await(c, "a read of "+key+" is fenced", func() bool {
		before, retries := s.Metric(fencedStatements), s.Metric("ringside_sql_retries_total")
		app.exec(`select from orders where tenant = $1`, key)
		return s.Metric(fencedStatements) > before && s.Metric("ringside_sql_retries_total") == retries
	})
}

// restRig has two shards and the uncached table items. Each scenario takes a new key, and moves it from s1 to s2.
type restRig struct {
	*cluster
	next *int64
	key  int64
}

func restPlan(sidecars int) plan {
	return plan{
		sidecars: sidecars, shards: 2, sharded: map[string]string{"items": "tenant"},
		endpoint: []string{"idle_transaction: 0s"},
		schema:   `create table items (tenant bigint, n bigint, primary key (tenant, n))`,
	}
}

func newRestRig(c *cluster) restRig { return restRig{cluster: c, next: new(int64(1))} }

// in returns the rig for a scenario.
func (r restRig) in(t *testing.T) restRig {
	r.cluster = r.handle(t)
	r.key = r.keysOn(0, *r.next, 1)[0]
	*r.next = r.key + 1
	return r
}

func (r restRig) insert(n int) string {
	return fmt.Sprintf("insert into items values (%d, %d)", r.key, n)
}

// begin returns a client of a sidecar that has run statements in a transaction.
func (r restRig) begin(s *rig.Sidecar, statements ...string) *client {
	r.Helper()
	r.awaitFenced(s, fmt.Sprint(r.key))
	tx := connect(r, dsn(s.Postgres, "app", "app"))
	tx.exec("begin")
	for _, sql := range statements {
		tx.exec(sql)
	}
	return tx
}

func (r restRig) moveCommand() []string {
	vnode := ring.Vnode(fmt.Append(nil, r.key))
	return []string{"move", "start", "--vnodes", fmt.Sprintf("%d-%[1]d", vnode), "--to", "s2"}
}

func (r restRig) pinCommand() []string { return []string{"override", "set", fmt.Sprint(r.key), "s2"} }

func (r restRig) movesAreOver() bool {
	return r.admin(0, `select count(*) from ringside.move_part where state in ('waiting', 'running')`) == "0"
}

// awaitHeldUp returns an error unless `move status` names a transaction before the move has ended.
func (r restRig) awaitHeldUp(s *rig.Sidecar, who string) (err error) {
	r.Helper()
	rig.Await(r, "the move waits for "+who+", or has ended", func() bool {
		if r.movesAreOver() {
			err = errors.New("the move has not waited")
			return true
		}
		status := strings.Join(strings.Fields(s.Run("move", "status").Stdout), " ")
		return strings.Contains(status, "is in the way ("+who)
	})
	return err
}

func (r restRig) holderOn(shard int) string {
	return r.admin(shard, `select 'process ' || min(pid) from pg_locks where relation = 'ringside.rest'::regclass`)
}

// awaitRows waits for the move, and returns an error unless s2 alone has the key's rows.
func (r restRig) awaitRows(want string) error {
	r.Helper()
	rig.Await(r, "the move has ended", r.movesAreOver)
	rows := fmt.Sprintf(`select string_agg(n::text, ',' order by n) from public.items where tenant = %d`, r.key)
	return cmp.Or(differ("the rows on s2", r.admin(1, rows), want), differ("the rows on s1", r.admin(0, rows), "NULL"))
}

// outlast has a transaction that has inserted row 1 hold up a command, while another client inserts row 2. The
// transaction then inserts row 3 and commits.
func (r restRig) outlast(tx *client, command []string) error {
	r.Helper()
	holder := r.holderOn(0)
	r.First().MustRun(command...)
	waited := r.awaitHeldUp(r.First(), holder)
	connect(r, r.endpoint()).exec(r.insert(2))
	_, inserted := tx.try(r.insert(3))
	_, committed := tx.try("commit")
	return errors.Join(waited, inserted, committed, r.awaitRows("1,2,3"))
}

// A restScenario returns what has gone wrong.
type restScenario struct {
	name string
	run  func(restRig) error
}

// tryAll also shows that each scenario goes wrong if no move waits for the fence.
func (r restRig) tryAll(t *testing.T, scenarios ...restScenario) {
	for _, s := range scenarios {
		t.Run(s.name, func(t *testing.T) { rig.Must(t, s.run(r.in(t))) })
	}
	for shard := range r.shards {
		r.admin(shard, nobodyIsAwaited)
	}
	for _, s := range scenarios {
		t.Run(s.name+", without the check", func(t *testing.T) {
			if s.run(r.in(t)) == nil {
				t.Error("the test passes without the check")
			}
		})
	}
}

func TestAMoveWaitsForAFencedTransaction(t *testing.T) {
	t.Parallel()
	newRestRig(start(t, restPlan(1))).tryAll(t, restScenario{"a move", func(r restRig) error {
		return r.outlast(r.begin(r.First(), r.insert(1)), r.moveCommand())
	}})
}

// The sidecar has not yet asked whether the shards rest, and after the first pin they do so under other names.
func TestAMoveWaitsForASidecarsFirstTransaction(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	fresh := newRestRig(start(t, restPlan(1)))
	for range 2 {
		r := fresh.in(t)
		connect(t, r.direct(0, "ringside")).await("t", `select ringside.rest_name() is not null`)
		tx := connect(t, r.endpoint())
		tx.exec("begin")
		tx.exec(r.insert(1))
		rig.Must(t, r.outlast(tx, r.pinCommand()))
	}
}

func TestNothingThatAClientDoesFreesItsFence(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	after := func(statements ...string) restScenario {
		return restScenario{strings.Join(statements, ", "), func(r restRig) error {
			return r.outlast(r.begin(r.First(), append([]string{r.insert(1)}, statements...)...), r.moveCommand())
		}}
	}
	newRestRig(start(t, restPlan(1))).tryAll(t,
		restScenario{"a pin", func(r restRig) error { return r.outlast(r.begin(r.First(), r.insert(1)), r.pinCommand()) }},
		after("select pg_advisory_unlock_all()"),
		after("reset all"),
		after("savepoint a", "delete from items where n = 1", "rollback to a"),
		restScenario{"and chain", func(r restRig) error {
			return r.outlast(r.begin(r.First(), r.insert(1), "rollback and chain", r.insert(1)), r.moveCommand())
		}},
		restScenario{"in a batch that cannot be repeated", func(r restRig) error {
			read := fmt.Sprint("select from items where tenant = ", r.key)
			return r.outlast(r.begin(r.First(), "delete from notes", read, r.insert(1)), r.moveCommand())
		}},
		restScenario{"a prepared branch outlasts a crash", restRig.outlastPrepared},
	)
}

// outlastPrepared takes the fence as a sidecar does, in a session that is free to prepare.
func (r restRig) outlastPrepared() error {
	r.awaitFenced(r.First(), fmt.Sprint(r.key))
	branch := connect(r, r.direct(0, "ringside"))
	branch.exec(`begin; set local ringside.mover = on`) // which skips the guard
	branch.want("t", `select ringside.hold_rest('ringside.' || ringside.begin_rest())`)
	branch.exec(r.insert(1) + `; prepare transaction 'branch'`)
	rig.Must(r, r.shards[0].Kill())
	rig.Must(r, r.shards[0].Restart(r.Context()))
	r.awaitShardServed(0)
	r.First().MustRun(r.moveCommand()...)
	waited := r.awaitHeldUp(r.First(), "prepared transaction 'branch'")
	r.admin(0, `commit prepared 'branch'`)
	return errors.Join(waited, r.awaitRows("1"))
}

// A fence that was taken after a savepoint goes with a rollback to it, so the next write must not rely on it.
func TestAFenceInsideASavepointIsForgotten(t *testing.T) {
	t.Parallel()
	r := newRestRig(start(t, restPlan(1))).in(t)
	tx := r.begin(r.First(), "savepoint a", r.insert(1))
	rig.Must(t, differ("the holders", r.admin(0, fenceHoldersSQL), "1"))
	tx.exec("rollback to a")
	before := r.First().Metric(fencedStatements)
	tx.exec(r.insert(2))
	if r.First().Metric(fencedStatements) != before {
		t.Error("the write has relied on the fence")
	}
	r.First().MustRun(r.moveCommand()...)
	rig.Must(t, r.awaitRows("NULL"))
	tx.wantError("40001", "commit")
}

// A statement that locks rows on all shards takes its fences early, which is not a statement of its own.
func TestAFencedStatementCountsOnceForEachShard(t *testing.T) {
	t.Parallel()
	r := newRestRig(start(t, restPlan(1))).in(t)
	r.awaitFenced(r.First(), fmt.Sprint(r.keysOn(1, 1, 1)[0]))
	tx := r.begin(r.First())
	before := r.First().Metric(fencedStatements)
	tx.exec("select n from items for update")
	if counted := r.First().Metric(fencedStatements) - before; counted != 2 {
		t.Errorf("%v statements are counted, want 2", counted)
	}
}

func TestAMoveWaitsForAFenceThroughFaults(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	newRestRig(start(t, restPlan(2))).tryAll(t,
		restScenario{"the operator ends the transaction", func(r restRig) error {
			tx, holder := r.begin(r.First(), r.insert(1)), r.holderOn(0)
			r.First().MustRun(r.moveCommand()...)
			waited := r.awaitHeldUp(r.First(), holder)
			r.admin(0, fmt.Sprintf("select pg_terminate_backend(%s)", strings.TrimPrefix(holder, "process ")))
			return errors.Join(waited, r.awaitRows("NULL"), wantFailure(tx.try("commit")))
		}},
		restScenario{"the operator cancels the move", func(r restRig) error {
			tx, holder := r.begin(r.First(), r.insert(1)), r.holderOn(0)
			r.First().MustRun(r.moveCommand()...)
			if err := r.awaitHeldUp(r.First(), holder); err != nil {
				tx.close()
				return err
			}
			r.First().MustRun("move", "cancel", r.admin(0, "select max(id) from ringside.move"))
			rig.Await(r, "the move has ended", r.movesAreOver)
			return r.outlast(tx, r.moveCommand()) // the next move waits too
		}},
		restScenario{"the destination has a reader", func(r restRig) error {
			r.awaitFenced(r.First(), fmt.Sprint(r.keysOn(1, 1, 1)[0]))
			tx := r.begin(r.First(), fmt.Sprint("select from items where tenant = ", r.keysOn(1, 1, 1)[0]))
			holder := r.holderOn(1)
			connect(r, r.endpoint()).exec(r.insert(1))
			r.First().MustRun(r.moveCommand()...)
			waited := r.awaitHeldUp(r.First(), holder)
			count := tx.exec(fmt.Sprint("select count(*) from items where tenant + 0 = ", r.key))
			tx.exec("commit")
			return errors.Join(waited, differ("the count", count, "1"), r.awaitRows("1"))
		}},
		restScenario{"the mover is killed", restRig.outlastMover},
		restScenario{"a standby is promoted", restRig.outlastPrimary},
	)
}

func wantFailure(_ string, err error) error {
	if err == nil {
		return errors.New("the transaction has committed")
	}
	return nil
}

// outlastMover has a transaction on each sidecar, since either may drive.
func (r restRig) outlastMover() error {
	open := []*client{r.begin(r.Sidecars[0], r.insert(0)), r.begin(r.Sidecars[1], r.insert(1))}
	r.First().MustRun(r.moveCommand()...)
	if err := r.awaitHeldUp(r.First(), "process"); err != nil {
		return err
	}
	driver := 0
	if strings.HasPrefix(r.admin(0, "select holder from ringside.driver"), r.Sidecars[1].Name) {
		driver = 1
	}
	token := r.admin(0, "select token from ringside.driver")
	rig.Must(r, r.Sidecars[driver].Kill())
	defer r.Sidecars[driver].MustStart()
	source := connect(r, r.direct(0, "ringside"))
	source.await("t", `select bool_and(token > $1::text::bigint) from ringside.part where state <> 'gone'`, token)
	source.await("1", fenceHoldersSQL)
	waited := r.awaitHeldUp(r.Sidecars[1-driver], r.holderOn(0))
	source.want("NULL|f", `select ringside.begin_rest(), (`+restsSQL+`)`)
	_, committed := open[1-driver].try("commit")
	return errors.Join(waited, committed, r.awaitRows(fmt.Sprint(1-driver)))
}

// outlastPrimary has the standby learn from the WAL that the rest has ended, and then serve the move.
func (r restRig) outlastPrimary() error {
	pair := r.standbyOf(0, realpg.Synchronous)
	tx, holder := r.begin(r.First(), r.insert(1)), r.holderOn(0)
	r.First().MustRun(r.moveCommand()...)
	waited := r.awaitHeldUp(r.First(), holder)
	pair.Failover()
	r.awaitShardServed(0)
	connect(r, r.endpoint()).exec(r.insert(2))
	return errors.Join(waited, wantFailure(tx.try("commit")), r.awaitRows("2"))
}

func TestAFenceEndsWithItsTransactionBehindPgBouncer(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	p := restPlan(1)
	c := startServers(t, p, 1)
	for i, shard := range c.shards {
		c.Plan.Shards[i].DSN = realpgbouncer.Start(t, shard.DSN(), realpgbouncer.Options{}).DSN()
		c.Plan.Shards[i].Keys = []string{fmt.Sprintf("direct_dsn: %q", shard.DSN())}
	}
	r := newRestRig(c.startSidecars(p, map[string][]string{"id": {"users"}, "tenant": {"orders"}}))
	front := realpgbouncer.Start(t, c.endpoint(), realpgbouncer.Options{PoolSize: 2}).DSN()
	r.tryAll(t, restScenario{"before and behind the sidecar", func(r restRig) error {
		r.awaitFenced(r.First(), fmt.Sprint(r.key))
		idle, tx := connect(r, front), connect(r, front)
		idle.exec(fmt.Sprint("select from items where tenant = ", r.key))
		rig.Must(r, differ("the holders", r.admin(0, fenceHoldersSQL), "0"))
		tx.exec("begin")
		tx.exec(r.insert(1))
		return r.outlast(tx, r.moveCommand())
	}})
}

// The guard is off only in the fenced session, and only for the table that it writes.
func TestDirectWritersKeepTheGuardAtRest(t *testing.T) {
	t.Parallel()
	r := newRestRig(start(t, restPlan(1))).in(t)
	foreign := r.keysOn(1, 1, 1)[0]
	tx, direct := r.begin(r.First(), r.insert(1)), connect(t, r.direct(0, "app"))
	direct.exec(r.insert(2))
	direct.wantError("RS002", `insert into items values ($1, 1)`, foreign)
	direct.wantError("RS002", `update items set tenant = $1 where n = 2`, foreign)
	direct.exec(`create function rekeys() returns trigger language plpgsql as
	$$ begin new.tenant := tg_argv[0]; return new; end $$`)
	tx.exec("commit")
	direct.exec(fmt.Sprintf(`create trigger x before update on items for each row execute function rekeys(%d)`, foreign))
	direct.wantError("RS002", `update items set n = 3 where n = 2`)

	// A change of owners that no move has announced, as by a repair, cannot pass a fence either.
	tx = r.begin(r.First(), r.insert(3))
	operator := connect(t, r.direct(0, "ringside"))
	const disown = `update ringside.owner set state = 'moved', moved_to = 's2' where vnode = ringside.vnode($1)`
	operator.wantError("55P03", disown, fmt.Sprint(r.key))
	tx.exec("commit")
	operator.exec(disown, fmt.Sprint(r.key))
	operator.want("f", restsSQL)
}

// Sharding a table changes no owner, so it need not wait for a fence. Nor may it let a fenced transaction write the
// table's rows on a shard that does not own them.
func TestATableIsShardedBesideAFencedTransaction(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	p := restPlan(1)
	p.schema += `; create table later (tenant bigint primary key, n int)`
	r := newRestRig(start(t, p)).in(t)
	foreign := r.keysOn(1, 1, 1)[0]
	connect(t, r.endpoint()).exec(`insert into later values ($1, 0), ($2, 0)`, r.key, foreign)
	tx := r.begin(r.First(), r.insert(1))
	r.First().MustRun("table", "shard", "later", "--by", "tenant", "--wait")
	rig.Must(t, differ("the holders", r.admin(0, fenceHoldersSQL), "1"))
	tx.exec(`update later set n = 1 where tenant = $1`, r.key)
	tx.exec(`update later set n = 2 where tenant = $1`, foreign)
	tx.want("2|3", `select count(*), sum(n) from later`)
	tx.exec("commit")
	for shard, want := range []string{"1", "2"} {
		rig.Must(t, differ("the rows", r.admin(shard, `select n from public.later`), want))
	}
}

// The sidecar and the shards compute the same name, whichever keys are pinned where.
func TestShardsWithPinsRest(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	c := start(t, restPlan(1))
	keys := []string{"zoë", "Zoe", "a b", fmt.Sprint(c.keysOn(0, 1, 1)[0]), fmt.Sprint(c.keysOn(1, 1, 1)[0])}
	for i, key := range keys {
		c.First().MustRun("override", "set", key, c.shards[i%2].Name, "--wait")
	}
	for _, key := range keys {
		c.awaitFenced(c.First(), key)
	}
}
