package sql

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"ringside/internal/rig"
	"ringside/ring"
	"ringside/sidecar/config"
)

const moveAccounts = 500

// Promise P4 for SQL clients. The second shard joins a running cluster, so it gets its triggers and grants late.
func TestMovesUnderSQLClients(t *testing.T) {
	t.Parallel()
	c := start(t, plan{
		sidecars: 2, spares: 1, endpoint: []string{"idle_transaction: 0s"},
		sharded: map[string]string{"accounts": "aid", "history": "aid"},
		schema: `create table accounts (aid int primary key, balance bigint default 0, hits bigint default 0);
create table history (aid int, id uuid default gen_random_uuid(), delta int, primary key (aid, id))`,
	})
	rig.Soak(t)
	connect(t, c.endpoint()).exec(fmt.Sprintf(`insert into accounts select generate_series(1, %d)`, moveAccounts))
	c.First().MustRun("shard", "add", "s2", config.DSN(c.shards[1].DSN()).Bare())
	connect(t, c.direct(1, "ringside")).await("t", `select to_regclass('ringside.owner_away') is not null`)
	for table, column := range map[string]string{"users": "id", "orders": "tenant", "accounts": "aid", "history": "aid"} {
		c.First().MustRun("table", "shard", table, "--by", column, "--wait")
	}
	// pgbench makes these tables large, and a move that had to build their indexes would wait for idle transactions.
	for shard := range 2 {
		connect(t, c.direct(shard, "ringside")).exec(`create index on accounts (ringside.vnode(aid::text), aid);
create index on history (ringside.vnode(aid::text), aid, id)`)
	}
	t.Run("pgbench", func(t *testing.T) {
		c.keepFromResting() // the idle transactions below would hold up the moves
		movePgbench(t, c.handle(t))
	})
	t.Run("a cut-over", func(t *testing.T) { moveCutOver(t, c.handle(t)) })
	t.Run("own changes", func(t *testing.T) { moveOwnChanges(t, c.handle(t)) })
}

// movePgbench moves half of the vnodes there and back, under pgbench and beside clients that idle in transactions.
func movePgbench(t *testing.T, c *cluster) {
	const half = "0-32767"
	moves, stays := moveSpareAccount(true), moveSpareAccount(false)
	connect(t, c.endpoint()).exec(`insert into accounts values ($1), ($2)`, moves, stays)
	doomed, spared := connect(t, dsn(c.Sidecars[1].Postgres, "app", "app")), connect(t, c.endpoint())
	doomed.exec(`begin`)
	doomed.want("7", `update accounts set balance = 7 where aid = $1 returning balance`, moves)
	spared.exec(`begin isolation level repeatable read`)
	spared.exec(`update accounts set balance = 7 where aid = $1`, stays)
	spared.exec(`insert into history (aid, delta) values ($1, 7)`, stays)

	transfers := moveStartPgbench(t, c, c.Sidecars[0], "prepared", `\set delta random(-5000, 5000)
begin;
update accounts set balance = balance + :delta where aid = :aid;
select balance from accounts where aid = :aid;
insert into history (aid, delta) values (:aid, :delta);
end;`)
	snapshots := moveStartPgbench(t, c, c.Sidecars[0], "extended", `begin isolation level repeatable read;
select from accounts where aid = :aid;
\sleep 50 ms
update accounts set hits = hits where aid = :aid;
end;`)
	// \gset aborts the client unless there is exactly one row.
	hits := moveStartPgbench(t, c, c.Sidecars[1], "simple", `select balance from accounts where aid = :aid \gset
update accounts set hits = hits + 1 where aid = :aid returning hits \gset`)
	home, away := connect(t, c.direct(0, "app")), connect(t, c.direct(1, "app"))
	home.await("t|t", `select sum(hits) > 0, exists (select from history) from accounts`)

	c.First().MustRun("move", "start", "--vnodes", half, "--to", "s2", "--wait")
	away.want("t|t", fmt.Sprintf(`select count(*) > %d, bool_or(aid = %d) from accounts`, moveAccounts/3, moves))
	c.First().MustRun("move", "start", "--vnodes", half, "--to", "s1", "--wait")
	away.want("0|0", `select count(*), (select count(*) from history) from accounts`)

	transferred, refused := transfers()
	hit, unrepeated := hits()
	snapshots()
	t.Logf("%d transactions, %d got 40001; %d in autocommit", transferred, refused, hit)
	if unrepeated > 0 {
		t.Errorf("%d statements in autocommit got 40001", unrepeated)
	}
	doomed.wantError("40001", `commit`)
	spared.exec(`commit`)
	home.want(fmt.Sprintf("%d|%d|%d|0", moveAccounts+2, transferred+1, hit), `select count(*), sum(h.n), sum(a.hits),
	count(*) filter (where a.balance <> h.sum)
from accounts a, lateral (select count(*) as n, coalesce(sum(delta), 0) as sum from history where aid = a.aid) h`)
	c.First().MustRun("move", "verify")
}

// A slow mover keeps its locks for longer than a commit waits. Applications repeat after 40001, but not after 55P03.
func TestACommitBehindASlowMoverCanBeRepeated(t *testing.T) {
	t.Parallel()
	c := start(t, plan{})
	c.keepFromResting() // no mover has locks on a shard at rest
	app, mover := connect(t, c.endpoint()), connect(t, c.direct(0, "ringside"))
	app.exec(`insert into users values (1)`)
	const (
		ownerRow = `select from ringside.owner where vnode = ringside.vnode('1') for update`
		global   = `select pg_advisory_xact_lock(x'52530001'::int, 0)`
		stripe   = `select pg_advisory_xact_lock(x'52530002'::int, ringside.vnode('1') % 64)` // stops only the guard
		plain    = `update users set visits = 7 where id = 1`
		guarded  = `update users set visits = 7 where id < 2`
	)
	for _, tc := range []struct{ isolation, write, lock string }{
		{"repeatable read", plain, ownerRow},
		{"read committed", plain, global},
		{"read committed", guarded, global},
		{"read committed", guarded, stripe},
	} {
		t.Logf("%+v", tc)
		app.exec(`begin isolation level ` + tc.isolation + `; ` + tc.write)
		mover.exec(`begin; ` + tc.lock)
		app.wantError("40001", `commit`)
		mover.exec(`rollback`)
		app.want("0", `select visits from users where id = 1`)
	}
}

// moveSpareAccount returns an account that pgbench leaves alone, in the first half of the vnodes or in the second.
func moveSpareAccount(first bool) int {
	for aid := moveAccounts + 1; ; aid++ {
		if inFirst := ring.Vnode([]byte(strconv.Itoa(aid))) < ring.Vnodes/2; inFirst == first {
			return aid
		}
	}
}

var (
	moveProcessed = regexp.MustCompile(`transactions actually processed: (\d+)`)
	moveRefused   = regexp.MustCompile(`(?s)serialization failures: (\d+).*deadlock failures: 0 `)
)

// moveStartPgbench runs a script about an account :aid until stop is called. Any error but 40001 fails the test.
func moveStartPgbench(t *testing.T, c *cluster, s *rig.Sidecar, mode, script string) (stop func() (done, refused int)) {
	path := filepath.Join(t.TempDir(), "script")
	rig.Must(t, os.WriteFile(path, fmt.Appendf(nil, "\\set aid random(1, %d)\n%s\n", moveAccounts, script), 0o600))
	cmd := exec.CommandContext(t.Context(), c.postgresTool("pgbench"), "--no-vacuum", "--client=3", "--rate=60",
		"--time=3600", "--failures-detailed", "--protocol="+mode, "--file="+path, dsn(s.Postgres, "app", "app"))
	var printed strings.Builder
	cmd.Env, cmd.Stdout, cmd.Stderr = []string{"LC_ALL=C"}, &printed, &printed
	rig.Must(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Wait() }) // after a failure: the end of the test's context has killed it
	return func() (done, refused int) {
		t.Helper()
		_ = cmd.Process.Signal(syscall.SIGALRM) // that is how its time ends; Wait reports an earlier end
		err := cmd.Wait()
		processed, failed := moveProcessed.FindStringSubmatch(printed.String()), moveRefused.FindStringSubmatch(printed.String())
		if err != nil || processed == nil || failed == nil {
			t.Fatalf("pgbench: %v\n%s", err, &printed)
		}
		done, _ = strconv.Atoi(processed[1]) // digits
		refused, _ = strconv.Atoi(failed[1])
		return done, refused
	}
}

// moveCutOver lets statements wait for a row lock on the source until their shard key has moved.
func moveCutOver(t *testing.T, c *cluster) {
	seen, source := connect(t, c.endpoint()), connect(t, c.direct(0, "ringside"))
	seen.exec(`insert into orders values ('mover', 1, ''), ('mover', 2, ''), ('mover', 3, '')`)
	c.First().Want("", "GET", "order:mover:1")
	source.exec(`begin; select from orders where tenant = 'mover' and id < 3 for update`) // takes no lock of the move
	seen.exec(`begin`)
	seen.want("seen", `update orders set item = 'seen' where tenant = 'mover' and id = 3 returning item`)

	const update = `update orders set item = item || 'x' where tenant = 'mover' and id = %s returning item`
	simple, extended := connect(t, c.endpoint()), connect(t, dsn(c.Sidecars[1].Postgres, "app", "app"))
	answers := make(chan string, 2)
	go func() { answers <- fmt.Sprint(simple.try(fmt.Sprintf(update, "1"))) }()
	go func() { answers <- fmt.Sprint(extended.try(fmt.Sprintf(update, "$1"), 2)) }()
	watcher := connect(t, c.direct(0, "ringside"))
	watcher.await("2", `select count(*) from pg_stat_activity where wait_event_type = 'Lock'`)

	c.First().MustRun("override", "set", "mover", "s2")
	watcher.await("moved", `select state from ringside.key_ownership where shard_key = 'mover'`)
	source.exec(`rollback`)
	for range 2 {
		rig.Must(t, differ("an UPDATE in autocommit", <-answers, "x<nil>"))
	}
	seen.wantError("40001", `update orders set item = 'again' where tenant = 'mover' and id = 3`)
	seen.exec(`rollback`)
	seen.want("x\nx\n", `select item from orders where tenant = 'mover' order by id`)
	c.Sidecars[1].Want("x", "GET", "order:mover:1")
	watcher.await("0", `select count(*) from orders where tenant = 'mover'`)
}

// moveOwnChanges moves a shard key that open transactions have written. Its new owner lacks their changes, so it must
// not answer them. The key 'mover' is on s2 already, which makes a statement without a key use both shards.
func moveOwnChanges(t *testing.T, c *cluster) {
	app, source := connect(t, c.endpoint()), connect(t, c.direct(0, "ringside"))
	app.exec(`insert into orders select 'leaver', i, 'old' from generate_series(11, 15) i`)
	app.exec(`insert into orders values ('stayer', 21, 'old'), ('stayer', 22, 'old')`)
	begin := func(write string) *client {
		tx := connect(t, c.endpoint())
		tx.exec(`begin`)
		tx.exec(write)
		return tx
	}
	const byKey, scattered = `select item from orders where tenant = 'leaver'`, `select item from orders where id > 10`
	var doomed []func()
	for write, read := range map[string]string{
		`update orders set item = 'new' where id = 11`:                          scattered,
		`delete from orders where id = 12`:                                      byKey,
		`insert into orders values ('leaver', 16, 'new'), ('mover', 16, 'new')`: byKey,
		`/* ringside: shard=s1 */ update orders set item = 'new' where id = 13`: scattered,
	} {
		tx := begin(write)
		doomed = append(doomed, func() {
			_, err := tx.try(read)
			if sqlState(err) != "40001" {
				t.Errorf("after %s: got %v, want 40001", write, err)
			}
			tx.exec(`rollback`)
		})
	}
	spared := begin(`update orders set item = 'new' where id = 21`)
	spared.exec(`savepoint s; update orders set item = 'new' where id = 14; rollback to s`)

	// This client is not idle when the key moves: it is between two statements of one Query.
	busy, answer := begin(`update orders set item = 'new' where tenant = 'leaver' and id = 15`), make(chan error, 1)
	source.exec(`begin; select from orders where tenant = 'stayer' and id = 22 for update`)
	go func() {
		_, err := busy.try(`select from orders where id = 22 and tenant = 'stayer' for update; ` + byKey)
		answer <- err
	}()
	watcher := connect(t, c.direct(0, "ringside"))
	watcher.await("1", `select count(*) from pg_stat_activity where wait_event_type = 'Lock'`)

	c.First().MustRun("override", "set", "leaver", "s2")
	rig.Eventually(t, func() error {
		shard, _, _ := strings.Cut(app.exec(`explain (route) `+byKey), "|")
		return differ("the key's shard", shard, "s2")
	})
	source.exec(`rollback`)
	if err := <-answer; sqlState(err) != "40001" {
		t.Errorf("within a Query: got %v, want 40001", err)
	}
	busy.exec(`rollback`)
	watcher.await("0", `select count(*) from orders where tenant = 'leaver'`) // the idle ones have lost their locks
	for _, check := range doomed {
		check()
	}
	spared.want("old\nnew", `select item from orders where id in (14, 21) order by id`)
	spared.exec(`commit`)
	app.want("new", `select item from orders where id = 21`)
}
