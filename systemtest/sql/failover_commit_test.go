package sql

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"ringside/internal/failpoint"
	"ringside/internal/local/realpg"
	"ringside/internal/rig"
)

// With synchronous standbys a transaction is on all shards or on none, whichever shard fails over at whichever step.
func TestCommitThroughFailover(t *testing.T) {
	t.Parallel()
	b := openBankAt(t, true)
	run := func(name string, f commitFailover) {
		if !t.Run(fmt.Sprintf("s%d %s", f.shard+1, name), func(t *testing.T) {
			if f != (commitFailover{shard: 1, step: failpoint.Decided, end: "pg_cancel_backend"}) {
				rig.Soak(t)
			}
			f.run(b.in(t))
		}) {
			t.FailNow() // the next would find the cluster in any state
		}
	}
	const careless = `set local synchronous_commit = local; set local client_min_messages = error`
	for shard := range 2 { // the first decides, and the second prepares
		for _, step := range commitSteps {
			run("stalls when "+string(step), commitFailover{shard: shard, step: step, end: "pg_cancel_backend"})
		}
		run("is not to wait", commitFailover{shard, failpoint.Preparing, careless, "pg_cancel_backend"})
		run("loses the session", commitFailover{shard: shard, step: failpoint.Prepared, end: "pg_terminate_backend"})
	}
	run("is not to wait for the second phase",
		commitFailover{1, failpoint.Decided, `set synchronous_commit = off`, "pg_cancel_backend"})
	if status := b.coordinator.Page("/status"); strings.Contains(status, "shard_lost_wal") {
		t.Errorf("nothing that was acknowledged is lost, but the status is %s", status)
	}
	t.Run("a statement timeout", func(t *testing.T) {
		rig.Soak(t)
		timeOutSecondPhase(b.in(t))
	})
	t.Run("an asynchronous standby", func(t *testing.T) {
		rig.Soak(t)
		loseOnePart(b.in(t))
	})
}

// commitFailover is a transfer during which a shard's synchronous standby stalls, and is promoted later.
type commitFailover struct {
	shard    int
	step     failpoint.Point // from which the standby gets nothing
	settings string          // of the client
	end      string          // the function that ends every wait for the standby
}

func (f commitFailover) run(b *bank) {
	pair, await := f.begin(b)
	answered := make(chan error, 1)
	go func() { answered <- await() }()
	var admins []*client
	for shard := range b.shards {
		admins = append(admins, connect(b, b.direct(shard, "postgres")))
	}
	// The sidecars get the time to do all that they will: they finish, or keep asking for the standby.
	refused := 0
	rig.Eventually(b, func() error {
		refused += strings.Count(admins[f.shard].exec(
			`select query, `+f.end+`(pid) from pg_stat_activity where wait_event = 'SyncRep'`), "ringside_durable")
		if len(answered) == 0 {
			return errors.New("COMMIT has no answer")
		}
		for _, admin := range admins {
			if refused < 3 && admin.exec(`select (`+ownPrepared+`) + count(*) from ringside.decision`) != "0" {
				return errors.New("the commit is not complete")
			}
		}
		return nil
	})
	pair.Failover()
	b.awaitRecovery(f.shard)
	if !b.audit(<-answered) && (f.step == failpoint.Decided || f.step == failpoint.BranchesCommitted) {
		b.Error("it is not committed")
	}
}

// begin sends COMMIT, and returns when the standby is stalled.
func (f commitFailover) begin(b *bank) (pair *realpg.Pair, await func() error) {
	pair = b.standbyOf(f.shard, realpg.Synchronous)
	b.awaitNoDecision()
	b.order(b.coordinator, points{f.step: holds})
	c := b.beginTransfer()
	c.exec(f.settings)
	await = b.commitUntil(c, f.step)
	pair.Stall()
	b.order(b.coordinator, nil)
	return pair, await
}

// timeOutSecondPhase leaves it to timeouts to end the waits.
func timeOutSecondPhase(b *bank) {
	pair, await := commitFailover{shard: 1, step: failpoint.Decided, settings: `set statement_timeout = '1s'`}.begin(b)
	answer := await()
	if sqlState(answer) != "08007" {
		b.Fatalf("the answer is %v, although the standby lacks the commit", answer)
	}
	b.awaitStatusLine("commits on shard s2 wait for a standby", true)
	rig.Must(b, differ("the abandoned sessions", b.admin(1, `select count(*) from pg_stat_activity
		where wait_event = 'SyncRep' and query like '%ringside_durable%'`), "1"))
	pair.Failover()
	b.awaitRecovery(1)
	if !b.audit(answer) {
		b.Error("it is not committed")
	}
	b.awaitStatusLine("wait for a standby", false)
}

// loseOnePart loses what PostgreSQL has lost and no more. The status says so until an operator has seen to it.
func loseOnePart(b *bank) {
	const problem = "shard s3 has lost the end of its WAL"
	pair := b.standbyOf(2, realpg.Asynchronous)
	pair.Stall()
	b.audit(commitLater(b.beginTransfer())())
	admin := connect(b, b.direct(2, "postgres"))
	for range 2 {
		admin.await("t", `select count(*) > 0 from pg_stat_activity where usename = 'ringside' and state = 'idle'
			and query like '%select v.shard, v.epoch%' and query_start > '`+admin.exec(`select now()`)+`'`)
	}
	pair.Failover()
	n := b.transfers
	rig.Must(b, differ("the balances", fmt.Sprint(b.balances()), fmt.Sprint([]int{-2 * n, n, n - 1})))
	b.awaitStatusLine(problem, true)
	for _, s := range b.Sidecars {
		s.MustStop()
	}
	b.launch(b.coordinator)
	const cure = "update ringside.wal_timeline set changed_at = null"
	b.awaitStatusLine(problem, true)
	b.admin(2, cure)
	b.awaitStatusLine(problem, false)
}
