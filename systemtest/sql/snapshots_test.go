package sql

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/internal/failpoint"
	"ringside/internal/rig"
	"ringside/shard"
)

// addSidecar starts one more sidecar with further pairs of `postgres:`.
func addSidecar(c *cluster, launch func(*rig.Sidecar), pairs ...string) *rig.Sidecar {
	before := c.Plan.SQL
	defer func() { c.Plan.SQL = before }()
	c.Plan.SQL = slices.Concat(before, pairs)
	s := c.Add()
	launch(s)
	return s
}

const barrierLocks = `select count(*) from pg_locks where locktype = 'advisory' and classid = x'52530008'::int::oid`

// sumOf adds the numbers in the last result of each statement, and in the data of a COPY.
func sumOf(c *client, statements ...string) (sum int, _ error) {
	for _, sql := range statements {
		var rows string
		var err error
		if strings.HasPrefix(sql, "copy") {
			var data strings.Builder
			_, err = c.PgConn().CopyTo(c.t.Context(), &data, sql)
			rows = data.String()
		} else {
			rows, err = c.try(sql)
		}
		if err != nil {
			return 0, fmt.Errorf("%s: %w", sql, err)
		}
		for field := range strings.FieldsSeq(rows) {
			n, err := strconv.Atoi(field)
			if err != nil {
				return 0, fmt.Errorf("%s: %w", sql, err)
			}
			sum += n
		}
	}
	return sum, nil
}

// The table of snapshots in docs/reference/sql.md. A sidecar dies when its transfer is committed on the first shard,
// and prepared on the others.
func TestNoReaderSeesHalfOfADeadSidecarsCommit(t *testing.T) {
	t.Parallel()
	b := openBank(t)
	failing := func(s *rig.Sidecar) {
		s.Binary = b.coordinator.Binary
		b.launch(s)
	}
	plain := addSidecar(b.cluster, failing, "lock_wait: 60s", "consistent_reads: false")
	consistent := addSidecar(b.cluster, failing, "lock_wait: 60s")
	hasty := addSidecar(b.cluster, failing, "lock_wait: 1s")
	for _, s := range b.Sidecars {
		b.order(s, nil, failpoint.Resolver)
	}
	admin := connect(t, b.endpoint())
	admin.exec("insert into notes values (1, 'one'); grant select on accounts to other")
	for shard := range b.shards {
		b.admin(shard, `alter role other set default_transaction_isolation = 'repeatable read';
			alter role other set default_transaction_read_only = on`)
	}
	const sum = "select sum(balance) from accounts"
	var byKey []string
	for _, id := range b.accounts {
		byKey = append(byKey, fmt.Sprint("select balance from accounts where id = ", id))
	}
	then := func(first ...string) []string { return slices.Concat(first, byKey, []string{"commit"}) }
	readers := []struct {
		on         *rig.Sidecar
		user       string
		statements []string
		client     *client
	}{
		{on: plain, statements: then("begin isolation level repeatable read read only")},
		{on: plain, statements: []string{"start transaction read only, isolation level serializable, deferrable", sum, "end"}},
		{on: plain, statements: then("begin", "set transaction isolation level repeatable read, read only")},
		{on: plain, statements: then("begin read only", "set local transaction_isolation = 'repeatable read'", "savepoint a",
			"select 0", "release a")},
		{on: plain, statements: then("begin isolation level repeatable read read only", "commit and chain")},
		{on: plain, statements: then("set default_transaction_isolation = serializable", "begin read only")},
		{on: plain, user: "batch", statements: []string{
			"set session characteristics as transaction isolation level repeatable read, read only", sum,
		}},
		{on: plain, user: "other", statements: []string{"copy accounts (balance) to stdout"}},
		{on: plain, user: "other", statements: then("begin")},
		{on: consistent, statements: then("begin isolation level repeatable read", "insert into notes values (2, '')")},
		{on: consistent, statements: []string{sum}},
		{on: consistent, statements: byKey},
		{on: consistent, user: "other", statements: byKey},

		// A transaction that has got a lock sees all of each commit that may have held it.
		{on: plain, statements: then("begin", "select from notes for share")},
		{on: plain, statements: then("begin", "select pg_advisory_xact_lock_shared(1)")},
		{on: plain, statements: []string{"begin", "insert into notes values (4, '')", sum, "commit"}},
		{on: plain, statements: []string{"select pg_advisory_xact_lock_shared(1); " + sum}},
		{on: consistent, statements: []string{"begin", "insert into notes values (3, '')", sum, "commit"}},
		{on: consistent, statements: []string{"select balance from accounts order by id::text"}},
		{on: consistent, statements: []string{"select sum(balance) from accounts, notes where notes.id = 1"}},
		{on: consistent, statements: []string{"select (" + sum + ") + (select sum(2 * balance) from accounts)"}},
		{on: consistent, statements: []string{"copy (select balance from accounts) to stdout"}},
		{on: consistent, statements: []string{"begin", "declare c cursor for select balance from accounts", "fetch all c", "end"}},
		{on: consistent, statements: []string{"insert into users select id, '', balance from accounts returning visits"}},
	}
	for i := range readers {
		r := &readers[i]
		if r.user == "" {
			r.user = "app"
		}
		r.client = connect(t, dsn(r.on.Postgres, r.user, "app"))
	}
	pipelined, deleter := connect(t, dsn(plain.Postgres, "other", "app")), connect(t, dsn(consistent.Postgres, "app", "app"))

	transfer := b.beginTransfer()
	ids := []int64{b.keysOn(0, 1000, 1)[0], b.keysOn(1, 1000, 1)[0], b.keysOn(2, 1000, 1)[0]}
	transfer.exec(fmt.Sprintf("insert into orders values ('%d', 1), ('%d', 1), ('%d', 1)", ids[0], ids[1], ids[2]))
	b.order(b.coordinator, points{failpoint.Decided: dies}, failpoint.Resolver)
	if commitLater(transfer)() == nil {
		t.Fatal("the coordinator has survived")
	}

	var all sync.WaitGroup
	for _, r := range readers {
		all.Go(func() {
			if got, err := sumOf(r.client, r.statements...); got != 0 || err != nil {
				t.Errorf("%q: got %d, %v", r.statements, got, err)
			}
		})
	}
	all.Go(func() {
		var batch pgx.Batch
		total := 0
		for _, sql := range byKey {
			batch.Queue(sql).QueryRow(func(row pgx.Row) error {
				var n int
				defer func() { total += n }()
				return row.Scan(&n)
			})
		}
		if err := pipelined.SendBatch(t.Context(), &batch).Close(); err != nil || total != 0 {
			t.Errorf("a pipeline: got %d, %v", total, err)
		}
	})
	all.Go(func() {
		if got, err := sumOf(deleter, "delete from orders returning id"); got != 3 || err != nil {
			t.Errorf("DELETE has found %d of the transaction's 3 rows, %v", got, err)
		}
	})

	// Meanwhile other reads see the half, waits end, and what needs no prepared branch goes on.
	connect(t, dsn(plain.Postgres, "app", "app")).want("-2", sum)
	c := connect(t, dsn(hasty.Postgres, "app", "app"))
	c.wantError("40001", sum)
	c.want("-2", "begin isolation level repeatable read read only; "+byKey[0])
	c.wantError("40001", byKey[1])
	c.wantError("40001", "rollback; "+byKey[1])
	writer := connect(t, dsn(plain.Postgres, "app", "app"))
	writer.exec(fmt.Sprintf("insert into accounts values (%d), (%d), (%d)", ids[0], ids[1], ids[2]))

	b.order(b.survivor, nil)
	all.Wait()
	for shard := range b.shards {
		connect(t, b.direct(shard, "postgres")).await("0", barrierLocks)
	}
}

// Guards P11: a branch that is in doubt holds up only the readers of rows that it may have changed.
func TestABranchInDoubtHoldsUpOnlyItsRows(t *testing.T) {
	t.Parallel()
	b := openBank(t)
	hasty := addSidecar(b.cluster, func(s *rig.Sidecar) {
		s.Binary = b.coordinator.Binary
		b.launch(s)
	}, "lock_wait: 1s")
	for _, s := range b.Sidecars {
		b.order(s, nil, failpoint.Resolver)
	}
	c, changed := connect(t, dsn(hasty.Postgres, "app", "app")), b.accounts[1]
	candidates := b.keysOn(1, 1000, 2)
	other := b.admin(1, fmt.Sprintf(`select min(id) from unnest(array[%d, %d]) id
		where ringside.vnode(id::text) %% 64 <> ringside.vnode('%d') %% 64`, candidates[0], candidates[1], changed))
	c.exec("insert into accounts values (" + other + ", 5)")
	transfer := b.beginTransfer()
	b.order(b.coordinator, points{failpoint.Decided: dies}, failpoint.Resolver)
	if commitLater(transfer)() == nil {
		t.Fatal("the coordinator has survived")
	}

	c.want("6", "update accounts set balance = 6 where id = "+other+" returning balance")
	c.want("6", "select balance from accounts where id = "+other)
	rig.Must(t, differ("GET of another row", hasty.Try("GET", "account:"+other), "6"))
	c.wantError("40001", fmt.Sprint("select balance from accounts where id = ", changed))
	for _, command := range []string{"GET", "DEL"} {
		if got := hasty.Try(command, fmt.Sprint("account:", changed)); !strings.Contains(got, "TRYAGAIN") {
			t.Errorf("%s of the changed row: %s", command, got)
		}
	}
	b.order(b.survivor, nil)
	b.awaitResolved()
	c.want("1", fmt.Sprint("select balance from accounts where id = ", changed))
}

// A commit that waits for a flush lets readers in meanwhile, and so has to pass the barrier a second time.
func TestACommitThatWaitsForAFlushPassesTheBarrierAgain(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	b := openBank(t)
	transfer, second := connect(t, b.endpoint()), connect(t, b.direct(1, "postgres"))
	b.awaitPhase(shard.Done)
	b.order(b.survivor, points{failpoint.Advancing: holds})
	b.order(b.coordinator, points{failpoint.Advanced: holds})
	b.admin(0, `vacuum full accounts`) // new storage makes the sidecars flush the table
	b.awaitPhase(shard.Preparing)
	transfer.exec("begin; " + b.transferSQL())
	answer := commitLater(transfer)
	second.await("1", "select count(*) from pg_stat_activity where query like 'rollback to%holds_view()' and state ^@ 'idle'")
	second.want("0", barrierLocks)

	b.order(b.survivor, nil)
	b.order(b.coordinator, points{failpoint.Decided: holds})
	b.awaitHeld(b.coordinator, failpoint.Decided)
	second.want("1", barrierLocks+" and pid is null")
	b.order(b.coordinator, nil)
	rig.Must(t, answer())
}

// A ledger is a cluster whose accounts add up to 0. Its sidecars are one with consistent_reads: false, one with
// the default, and two that only write.
type ledger struct {
	*cluster
	plain, consistent *rig.Sidecar
	writers           []*rig.Sidecar
}

const ledgerAccounts = 300

func openLedger(t *testing.T) *ledger {
	c := start(t, plan{
		shards: 3, sidecars: 3, maxConnections: 80, config: "invalidation: off\nverify_rate: 0",
		sharded: map[string]string{"accounts": "id"}, endpoint: []string{"cached_tables: [accounts]"},
		schema: `create table accounts (id int primary key, cash int not null default 0, bank int not null default 0);
			create table vault (cash int not null); insert into vault values (0);
			create function nap(n int) returns int language plpgsql immutable as 'begin perform pg_sleep(n); return n; end'`,
	})
	plain := addSidecar(c, func(s *rig.Sidecar) { s.MustStart() }, "consistent_reads: false")
	connect(t, c.endpoint()).exec(fmt.Sprintf("insert into accounts (id) select generate_series(1, %d)", ledgerAccounts))
	return &ledger{cluster: c, plain: plain, consistent: c.Sidecars[0], writers: c.Sidecars[1:3]}
}

func (l *ledger) in(t *testing.T) *ledger {
	c := l.handle(t)
	return &ledger{cluster: c, plain: c.Sidecars[3], consistent: c.Sidecars[0], writers: c.Sidecars[1:3]}
}

func (l *ledger) connect(s *rig.Sidecar) *client { return connect(l, dsn(s.Postgres, "app", "app")) }

// randomTransfer changes two or three accounts in the order of their ids, so that transfers do not deadlock.
func randomTransfer() string {
	ids := rand.Perm(ledgerAccounts)[:2+rand.N(2)]
	slices.Sort(ids)
	sql := ""
	for i, id := range ids {
		amount := 1
		if i == 0 {
			amount = 1 - len(ids)
		}
		sql += fmt.Sprintf("update accounts set cash = cash + %d where id = %d; ", amount, id+1)
	}
	return sql
}

// write has two clients of each writing sidecar run transactions until stop. Unless killAfter is 0, a sidecar is killed
// and started again each time that it has committed so many. Nothing but that may fail a transaction.
func (l *ledger) write(transaction func() string, killAfter int64) (stop func() (commits, killed int64)) {
	var commits, killed atomic.Int64
	var stopped atomic.Bool
	var all sync.WaitGroup
	for _, s := range l.writers {
		all.Go(func() {
			for !stopped.Load() {
				var own atomic.Int64
				var dying atomic.Bool
				var clients sync.WaitGroup
				for range 2 {
					clients.Go(func() {
						conn, err := pgx.Connect(l.Context(), dsn(s.Postgres, "app", "app"))
						if err == nil {
							c := &client{conn, l}
							for err == nil && !stopped.Load() {
								if _, err = c.try(transaction()); err == nil {
									commits.Add(1)
									own.Add(1)
								}
							}
							c.close()
						}
						if err != nil && !dying.Load() {
							l.Errorf("a writer: %v", err)
							stopped.Store(true)
						}
					})
				}
				for !stopped.Load() && (killAfter == 0 || own.Load() < killAfter) {
					time.Sleep(time.Millisecond)
				}
				if stopped.Load() {
					clients.Wait()
					return
				}
				dying.Store(true)
				err := s.Kill()
				clients.Wait()
				if killed.Add(1); errors.Join(err, s.Start(l.Context())) != nil {
					l.Errorf("%s has not started again", s.Name)
					return
				}
			}
		})
	}
	stop = func() (int64, int64) {
		stopped.Store(true)
		all.Wait()
		return commits.Load(), killed.Load()
	}
	l.Cleanup(func() { stop() })
	rig.Await(l, "the first commit", func() bool { return commits.Load() > 0 })
	return stop
}

// dumpedTotal adds the cash in a pg_dump.
func (l *ledger) dumpedTotal() (total int, _ error) {
	out, err := exec.CommandContext(l.Context(), l.postgresTool("pg_dump"), "--data-only", "--table=accounts",
		dsn(l.plain.Postgres, "app", "app")).CombinedOutput()
	rows := 0
	for line := range strings.Lines(string(out)) {
		var id, cash, bank int
		if _, err := fmt.Sscanf(line, "%d\t%d\t%d\n", &id, &cash, &bank); err == nil {
			total, rows = total+cash, rows+1
		}
	}
	if err != nil || rows != ledgerAccounts {
		return 0, fmt.Errorf("pg_dump has given %d rows, %v: %.500s", rows, err, out)
	}
	return total, nil
}

// totals returns what reads the total of the cash in one way after the other. The cache may answer some.
func (l *ledger) totals() func() (int, error) {
	c, turn := l.connect(l.consistent), 0
	ways := [][]string{
		{"select sum(cash) from accounts"},
		{"select cash from accounts where now() is not null"},
		{"begin", "select sum(a.cash) from accounts a, vault", "commit"},
		{"begin isolation level repeatable read", "select sum(cash) from accounts where id < 99",
			"select sum(cash) from accounts where id >= 99", "commit"},
		{"copy accounts (cash) to stdout"},
	}
	return func() (int, error) {
		turn++
		return sumOf(c, ways[turn%len(ways)]...)
	}
}

func wantTotals(t testing.TB, what string, reads int, total func() (int, error)) {
	for i := range reads {
		if got, err := total(); got != 0 || err != nil {
			t.Errorf("%s %d of %d has the total %d, %v", what, i+1, reads, got, err)
			return
		}
	}
	t.Logf("%d of %[1]d %ss have the right total", reads, what)
}

// wantWrongTotal shows that a test can fail.
func wantWrongTotal(t testing.TB, what string, total func() (int, error)) {
	reads := 0
	rig.Await(t, "a wrong "+what, func() bool {
		got, err := total()
		rig.Must(t, err)
		reads++
		return got != 0
	})
	t.Logf("without the barrier, %s %d is wrong", what, reads)
}

// The table of snapshots in docs/reference/sql.md, under load.
func TestSnapshotsOfALedger(t *testing.T) {
	t.Parallel()
	all := openLedger(t)
	run := func(name string, test func(*ledger)) { t.Run(name, func(t *testing.T) { test(all.in(t)) }) }

	run("transfers and killed sidecars", func(l *ledger) {
		stop, totals := l.write(randomTransfer, 100), []func() (int, error){l.totals(), l.totals()}
		var readers sync.WaitGroup
		readers.Go(func() { wantTotals(l, "pg_dump", rig.Size(2, 50), l.dumpedTotal) })
		for _, total := range totals {
			readers.Go(func() { wantTotals(l, "sum", rig.Size(50, 5000), total) })
		}
		readers.Wait()
		commits, killed := stop()
		l.connect(l.plain).exec("update accounts set cash = 0")
		l.Logf("during %d transfers and %d kills", commits, killed)
	})
	run("a statement has one snapshot on each shard", func(l *ledger) {
		c, cash := l.connect(l.plain), "(select sum(cash) from accounts)"
		for sql, transaction := range map[string]string{
			"select " + cash + " + (select sum(bank) from accounts)": "update accounts set cash = cash - 1, bank = bank + 1",
			"select " + cash + " + (select cash from vault)":         "update vault set cash = cash + 1; update accounts set cash = cash - 1",
		} {
			ids := l.keysOn(0, 1, 3)
			stop := l.write(func() string { return fmt.Sprint(transaction, " where id = ", ids[rand.N(len(ids))]) }, 0)
			wantTotals(l, "sum", rig.Size(30, 500), func() (int, error) { return sumOf(c, sql, "begin", sql, "commit") })
			stop()
			c.exec("update accounts set cash = 0, bank = 0; update vault set cash = 0")
		}
	})
	// No stamp is quiet from here on, so each read of several shards takes the barrier.
	for shard := range all.shards {
		all.admin(shard, "create or replace function ringside.quiet_stamp() returns bytea return null::bytea")
	}
	all.connect(all.plain).exec("update accounts set bank = 0")
	run("errors leave the barrier open", func(l *ledger) {
		c := l.connect(l.consistent)
		c.exec("begin; set local idle_in_transaction_session_timeout = '7min'; savepoint s")
		for _, sql := range []string{"select 1 / cash from accounts", "update accounts set cash = 1 / cash"} {
			c.wantError("22012", sql)
			c.exec("rollback to s")
		}
		// The statement fails in its Bind, on the second shard only.
		blocker := connect(l, l.direct(1, "app"))
		blocker.exec("begin; lock accounts")
		c.wantError("55P03", "set local lock_timeout = '50ms'; select sum(cash) from accounts")
		blocker.exec("rollback")
		for shard := range l.shards {
			rig.Must(l, differ(barrierLocks, l.admin(shard, barrierLocks), "0"))
		}
		c.want("0", "rollback to s; select sum(cash) from accounts")
		c.want("7min", "show idle_in_transaction_session_timeout")
		c.exec("rollback; begin isolation level repeatable read; set local work_mem = 'much'")
		c.wantError("22023", "select sum(cash) from accounts")
		for shard := range l.shards {
			rig.Must(l, differ(barrierLocks, l.admin(shard, barrierLocks), "0"))
		}
	})
	run("a snapshot is of its first statement", func(l *ledger) {
		c, writer := l.connect(l.consistent), l.connect(l.plain)
		id := l.keysOn(2, 1, 1)[0]
		read := fmt.Sprint("select bank from accounts where id = ", id)
		c.exec("begin isolation level repeatable read; select 1")
		writer.exec(fmt.Sprint("update accounts set bank = 5 where id = ", id))
		c.want("0", read)
		c.want("5", "commit; begin isolation level serializable; select 1; "+read)
		c.exec(fmt.Sprintf("update accounts set bank = 0 where id = %d; commit", id)) // it has used one shard
		writer.exec("begin isolation level repeatable read; " + read + "; set transaction read only; " + read)
		c.exec("update vault set cash = 1")
		writer.want("0", "select cash from vault")
		c.exec("update vault set cash = 0")
	})
	run("LOCK takes no snapshot", func(l *ledger) {
		id := l.keysOn(1, 1, 1)[0]
		for _, way := range []struct {
			on           *rig.Sidecar
			shard        int
			table, where string
		}{
			{l.plain, 1, "accounts", fmt.Sprint("where id = ", id)}, {l.plain, 0, "vault", ""}, {l.consistent, 0, "vault", ""},
		} {
			c, writer, answer := l.connect(way.on), l.connect(l.plain), make(chan string)
			writer.exec("begin; update " + way.table + " set cash = 7 " + way.where)
			go func() {
				answer <- fmt.Sprint(c.try("begin isolation level repeatable read; lock " + way.table +
					" in share mode; select cash from " + way.table + " " + way.where))
			}()
			connect(l, l.direct(way.shard, "postgres")).await("1", "select count(*) from pg_locks where not granted")
			writer.exec("commit")
			rig.Must(l, differ("the read behind LOCK "+way.table, <-answer, "7<nil>"))
			c.want("7", "select sum(cash) from (select cash from accounts union all select cash from vault) both_tables")
			c.exec("rollback; update " + way.table + " set cash = 0 " + way.where)
		}
	})
	run("holding is bounded", func(l *ledger) {
		rig.Soak(l)
		hasty := addSidecar(l.cluster, func(s *rig.Sidecar) { s.MustStart() }, "lock_wait: 1s")
		defer hasty.MustStop()
		c, writer, id := l.connect(hasty), l.connect(l.plain), l.keysOn(1, 1, 1)[0]
		slow := fmt.Sprintf("select sum(a.cash) from accounts a, vault where nap((a.id = %d)::int) >= 0", id)
		c.want("0", slow)
		c.wantError("40001", "begin; declare slow cursor for "+slow)
		c.want("0", "rollback; begin isolation level repeatable read; declare slow cursor for "+slow+"; fetch slow")
		c.exec("commit")

		// A sidecar stalls while it has the barrier closed.
		blocker, home := connect(l, l.direct(1, "app")), connect(l, l.direct(0, "postgres"))
		blocker.exec("begin; lock accounts")
		stalled := addSidecar(l.cluster, func(s *rig.Sidecar) { s.MustStart() }, "lock_wait: 6s")
		reader, answer := l.connect(stalled), make(chan error)
		go func() {
			_, err := reader.try("begin; declare c cursor for table accounts union all select 0, cash, 0 from vault")
			answer <- err
		}()
		home.await("1", barrierLocks)
		rig.Must(l, stalled.Signal(syscall.SIGSTOP))
		home.await("0", barrierLocks)
		rig.Must(l, stalled.Signal(syscall.SIGCONT))
		if err := <-answer; sqlState(err) != "40001" && sqlState(err) != "08006" {
			l.Errorf("the statement has ended with %v", err)
		}
		blocker.exec("rollback")
		writer.exec("update accounts set bank = 0")
		stalled.MustStop()
	})
	run("without the barrier totals are wrong", func(l *ledger) {
		for shard := range l.shards {
			l.admin(shard, "create or replace function ringside.pass_barrier(wait int) returns boolean return true")
		}
		l.write(randomTransfer, 0)
		wantWrongTotal(l, "sum", l.totals())
		if rig.Size(false, true) {
			wantWrongTotal(l, "pg_dump", l.dumpedTotal)
		}
	})
	run("a lost shard stops only what needs it", func(l *ledger) {
		c, ids := l.connect(l.plain), []int64{l.keysOn(1, 1, 1)[0], l.keysOn(2, 1, 1)[0]}
		rig.Must(l, l.shards[2].Kill())
		c.exec(fmt.Sprint("begin isolation level repeatable read read only; select from accounts where id = ", ids[0]))
		c.wantError("08006", fmt.Sprint("select from accounts where id = ", ids[1]))
	})
}
