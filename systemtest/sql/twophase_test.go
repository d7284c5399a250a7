package sql

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"ringside/internal/failpoint"
	"ringside/internal/rig"
)

// commitSteps are the points between the steps of a two-phase commit. From Decided on, the transaction is committed.
var commitSteps = []failpoint.Point{
	failpoint.Poisoned, failpoint.Preparing, failpoint.Prepared, failpoint.Decided, failpoint.BranchesCommitted,
}

// A transaction commits on all shards or on none, whoever dies when, and no cached row is left stale (P3, P10).
func TestTwoPhaseCommit(t *testing.T) {
	t.Parallel()
	b := openBank(t)
	short := []string{
		"refusals", "a superuser's migration", "the sidecar dies when " + string(failpoint.Decided),
		"s2 dies when " + string(failpoint.Prepared), "a recovery that does not invalidate is found",
	}
	run := func(name string, test func(*bank)) {
		if !t.Run(name, func(t *testing.T) {
			if !slices.Contains(short, name) {
				rig.Soak(t)
			}
			test(b.in(t))
		}) {
			t.FailNow() // the next would find the cluster in any state
		}
	}
	b.admin(1, `begin; prepare transaction 'theirs'`)

	run("statements", twoPhaseStatements)
	run("refusals", twoPhaseRefusals)
	run("a superuser's migration", killSuperusersMigration)
	for _, step := range commitSteps {
		decided := step == failpoint.Decided || step == failpoint.BranchesCommitted
		run("the sidecar dies when "+string(step), func(b *bank) { killCoordinator(b, step, decided) })
		for shard := range b.shards { // the first decides, and the others prepare
			run(fmt.Sprintf("s%d dies when %s", shard+1, step), func(b *bank) { killShard(b, shard, step, decided) })
		}
	}
	run("the poison has expired before the recovery", func(b *bank) { recoverLate(b, true) })
	run("a recovery that does not invalidate is found", func(b *bank) { recoverLate(b, false) })
	run("the poison has expired before the coordinator dies", dieLate)
	run("an orphan that cannot be finished", stuckOrphan)
	run("a cache server is down", commitWithoutCache)

	b.awaitNoDecision()
	rig.Must(t, differ("the prepared transactions", b.admin(1, `select gid from pg_prepared_xacts`), "theirs"))
}

func killCoordinator(b *bank, step failpoint.Point, decided bool) {
	c := b.beginTransfer()
	b.order(b.coordinator, points{step: dies})
	answer := commitLater(c)()
	b.awaitDeath(b.coordinator)
	if committed := b.audit(answer); committed != decided {
		b.Errorf("committed: %t", committed)
	}
	b.launch(b.coordinator)
}

// killSuperusersMigration has a sidecar finish a migration on s2, where its role cannot become the client's.
func killSuperusersMigration(b *bank) {
	for shard := range b.shards {
		b.admin(shard, `alter role other superuser`)
		defer b.admin(shard, `drop table if exists migrated; alter role other nosuperuser`)
	}
	c := connect(b, dsn(b.coordinator.Postgres, "other", "app"))
	c.exec(`begin; create table migrated (n int)`)
	b.order(b.coordinator, points{failpoint.Decided: dies})
	if err := commitLater(c)(); err == nil {
		b.Fatal("the migration has committed without a decision")
	}
	b.awaitDeath(b.coordinator)
	b.awaitResolved()
	for shard := range b.shards {
		const owner = `select tableowner from pg_tables where tablename = 'migrated'`
		rig.Must(b, differ(owner, b.admin(shard, owner), "other"))
	}
	b.launch(b.coordinator)
}

func killShard(b *bank, shard int, step failpoint.Point, decided bool) {
	c := b.beginTransfer()
	b.order(b.coordinator, points{step: holds})
	await := b.commitUntil(c, step)
	rig.Must(b, b.shards[shard].Kill())
	b.order(b.coordinator, nil)
	answer := await()
	rig.Must(b, b.shards[shard].Restart(context.Background()))
	b.awaitRecovery(shard)
	if shard > 0 && step == failpoint.Decided && sqlState(answer) != "08007" {
		b.Errorf("the answer is %v, although a shard has not committed", answer)
	}
	if !b.audit(answer) && decided {
		b.Error("it is not committed")
	}
}

// dieAfterOldRowsAreCached commits a transfer, whose coordinator dies at a step, and returns the answer. The poison
// expires before the branches are prepared, since from then on a reader would wait for them and cache no old row.
func dieAfterOldRowsAreCached(b *bank, step failpoint.Point) error {
	b.awaitNoDecision()
	c := b.beginTransfer()
	b.order(b.survivor, nil, failpoint.Resolver)
	b.order(b.coordinator, points{failpoint.Preparing: holds}, failpoint.Resolver)
	await := b.commitUntil(c, failpoint.Preparing)
	b.expirePoison()
	b.writeOrders(b.coordinator, points{step: dies}, failpoint.Resolver)
	b.awaitDeath(b.coordinator)
	return await()
}

// recoverLate leaves stale rows and orphans to the recovery.
func recoverLate(b *bank, invalidates bool) {
	answer := dieAfterOldRowsAreCached(b, failpoint.Decided)
	rig.Must(b, differ("the prepared transactions", b.admin(2, ownPrepared), "1"))
	if invalidates {
		b.order(b.survivor, nil)
		b.awaitResolved()
		rig.Must(b, differ("the branches' cached balances", fmt.Sprint(b.cachedBalances()[1:]), fmt.Sprint(b.balances()[1:])))
		b.awaitNoDecision() // the deciding shard's row is invalidated last
	} else {
		b.order(b.survivor, nil, failpoint.Recovery)
		b.awaitNoDecision()
		rig.Must(b, differ("the stale balances", fmt.Sprint(b.cachedBalances()), balancesAfter(b.transfers)))
		b.order(b.survivor, nil)
		b.expirePoison()
	}
	if !b.audit(answer) {
		b.Error("it is not committed")
	}
	b.launch(b.coordinator)
}

// dieLate leaves stale rows and no orphan. Only the decision tells of them.
func dieLate(b *bank) {
	answer := dieAfterOldRowsAreCached(b, failpoint.BranchesCommitted)
	b.order(b.survivor, nil)
	b.awaitNoDecision()
	b.audit(answer)
	b.launch(b.coordinator)
}

// stuckOrphan takes away the sidecars' right to finish a branch, which has DDL too.
func stuckOrphan(b *bank) {
	c := b.beginTransfer()
	c.exec(`create table ledger (n int)`)
	b.order(b.survivor, nil, failpoint.Resolver)
	b.order(b.coordinator, points{failpoint.Decided: dies})
	answer := commitLater(c)()
	b.admin(1, `revoke app from ringside; grant select on all tables in schema public to ringside`)
	b.order(b.survivor, nil)

	if out := b.survivor.Run("shard", "remove", "s1"); !strings.Contains(out.Stderr, "two-phase commit") {
		b.Errorf("the removal of the deciding shard: %+v", out)
	}
	rig.Eventually(b, func() error {
		// The check of the role's rights names the same cure, and may do so before the branch is overdue.
		if out := b.survivor.Run("status"); !rig.ContainsAll(out.Stdout, "cannot be finished", `grant app to ringside`) {
			return fmt.Errorf("the status lacks the cure: %+v", out)
		}
		return nil
	})
	if page := b.survivor.Page("/metrics"); !strings.Contains(page, "ringside_twophase_unresolved 1\n") {
		b.Error("the metrics lack the orphan")
	}
	b.admin(1, `grant app to ringside`)
	b.audit(answer)
	b.launch(b.coordinator)
	connect(b, b.endpoint()).exec(`/* ringside: shard=s2 */ select from ledger`)
}

// commitWithoutCache needs the outbox of each shard.
func commitWithoutCache(b *bank) {
	c := b.beginTransfer()
	for _, server := range b.caches {
		rig.Must(b, server.Pause())
	}
	answer := commitLater(c)()
	for _, server := range b.caches {
		rig.Must(b, server.Resume())
	}
	rig.Must(b, answer)
	b.audit(nil)
}

func twoPhaseStatements(b *bank) {
	c, listener := connect(b, b.endpoint()), connect(b, b.endpoint())
	transfer := func(before, after string) {
		b.Helper()
		c.exec(before + b.transferSQL() + after)
		b.audit(nil)
	}
	transfer(``, ``)
	transfer(`begin; savepoint a; `+b.transferSQL()+`rollback to a; `, `commit`)
	transfer(`begin; set local synchronous_commit = off; `, `commit`)

	// What cannot be prepared is on the home shard.
	listener.exec(`listen paid`)
	transfer(`begin; create temp table receipt as select 7 as n; `+
		`declare held cursor with hold for select * from receipt; `, `notify paid; commit`)
	c.want("7", `fetch held`)
	c.exec(`close held; drop table receipt`)
	ctx, cancel := context.WithTimeout(b.Context(), rig.Limit)
	defer cancel()
	_, err := listener.WaitForNotification(ctx)
	rig.Must(b, err)

	transfer(`begin isolation level repeatable read; `, `commit and chain`)
	c.want("repeatable read", `show transaction_isolation`)
	c.exec(b.transferSQL() + `rollback`)

	// The session is back in its own role when it has prepared, and may not finish the branch.
	for shard := range b.shards {
		b.admin(shard, `grant select, update on accounts to other`)
	}
	transfer(`begin; set local role other; `, `commit`)

	// A batch, and DDL that flushes.
	absent := b.keysOn(1, 5000, 1)[0]
	b.survivor.Want(rig.NilReply, "GET", fmt.Sprintf("account:%d", absent))
	c.exec(`insert into accounts select i, 9 from generate_series(5000, 9000) i`)
	b.survivor.Want("9", "GET", fmt.Sprintf("account:%d", absent))
	c.exec(`delete from accounts where id >= 5000; alter table accounts add note text`)
	b.survivor.Want(rig.NilReply, "GET", fmt.Sprintf("account:%d", absent))

	b.awaitNoDecision()
	page := b.coordinator.Page("/metrics")
	for _, line := range []string{`commits_total{outcome="committed"} 8`, `commits_total{outcome="unknown"} 0`} {
		if !strings.Contains(page, "ringside_twophase_"+line+"\n") {
			b.Errorf("the metrics lack %s", line)
		}
	}
}

func twoPhaseRefusals(b *bank) {
	c := connect(b, b.endpoint())
	refusedAs := func(code, sql, cure string) {
		b.Helper()
		c.exec(sql)
		err := c.wantError(code, `commit`)
		if !strings.Contains(err.Hint, cure) {
			b.Errorf("%s: the hint is %q", sql, err.Hint)
		}
		b.audit(err)
	}
	refused := func(sql, cure string) {
		b.Helper()
		refusedAs("0A000", sql, cure)
	}
	touch := fmt.Sprintf(`update accounts set balance = balance where id = %d; `, b.accounts[1])
	read := fmt.Sprintf(`select from accounts where id = %d`, b.accounts[2])
	refused(`begin isolation level serializable; `+touch+read, "REPEATABLE READ")
	c.exec(`begin isolation level serializable; select count(*) from accounts; commit`)

	// One branch is prepared when another fails to be.
	refused(`begin; set work_mem = '7MB'; /* ringside: shard=s2 */ select pg_notify('a', ''); `+b.transferSQL(),
		"home shard")
	c.want("4MB", `show work_mem`)

	b.admin(1, `revoke app from ringside; grant select on accounts to ringside`)
	refused(`begin; `+b.transferSQL(), "grant app to ringside")
	b.admin(1, `grant app to ringside`)

	for i := range 4 {
		b.admin(2, fmt.Sprintf(`begin; prepare transaction 'filler %d'`, i))
	}
	refusedAs("53200", `begin; `+b.transferSQL(), "max_prepared_transactions")
	refusedAs("53200", `begin; create table plans (n int); insert into notes values (1, 'migrated')`,
		"max_prepared_transactions")
	for shard := range b.shards {
		rig.Must(b, differ("the refused table", b.admin(shard, `select to_regclass('plans') is null`), "t"))
	}
	// Locks, sequences and statements that change no row need no second phase.
	c.exec(`begin; select nextval('tickets'); ` + read + ` for update; ` + touch + `commit`)
	c.exec(`begin; ` + touch + `update accounts set balance = 1 where balance > 1000; commit`)
	for i := range 4 {
		b.admin(2, fmt.Sprintf(`rollback prepared 'filler %d'`, i))
	}
}
