package sql

import (
	"fmt"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"ringside/internal/failpoint"
	"ringside/internal/rig"
	"ringside/shard"
)

// lockLimit is how long a silent shard or a frozen sidecar may keep rows of a healthy shard locked.
const lockLimit = 10 * time.Second

// A stall has many transactions, each in another state and with rows of its own, that meet one failure together.
type stall struct {
	*bank
	locked map[string][]int64 // the accounts of each transaction, by shard
}

func TestAStallKeepsNoLocksOnHealthyShards(t *testing.T) {
	t.Parallel()
	// An account with a balance of 7 keeps the first step of its commit waiting while the test has lock 7.
	b := openBankAt(t, true, `create table rates (id int primary key, n int);
create function gate() returns trigger language plpgsql set lock_timeout = 0
	as 'begin perform pg_advisory_xact_lock_shared(7); return null; end';
create constraint trigger gate after update on accounts initially deferred
	for each row when (new.balance = 7) execute function gate();
comment on function gate is 'ringside: local'`)
	b.admin(0, `insert into rates values (1, 0)`)
	b.admin(1, `alter role ringside superuser`)
	b.coordinator.MustRun("table", "reference", "rates", "--wait")
	b.admin(1, `alter role ringside nosuperuser`)
	b.awaitPhase(shard.Done)
	for _, c := range []struct {
		name string
		test func(*stall)
	}{
		{"a slow commit during a flush", (*stall).slowCommitDuringFlush},
		{"slow is not dead", (*stall).slowIsNotDead},
		{"a frozen sidecar", (*stall).frozenSidecar},
		{"all sidecars frozen", (*stall).allSidecarsFrozen},
		{"a silent shard", (*stall).silentShard},
		{"a silent deciding shard", (*stall).silentDecider},
	} {
		t.Run(c.name, func(t *testing.T) {
			if c.name != "a frozen sidecar" {
				rig.Soak(t)
			}
			s := &stall{bank: b.in(t), locked: map[string][]int64{}}
			s.awaitAllShardsServed() // the sidecars recover from the last case
			c.test(s)
		})
	}
}

func setBalance(id int64, balance int) string {
	return fmt.Sprintf("update accounts set balance = %d where id = %d; ", balance, id)
}

// begin returns a transaction that has locked a new account on each shard, and has changed those on the given ones.
func (s *stall) begin(name string, changed ...int) (w *wire, ids []int64) {
	s.Helper()
	sql := "begin; "
	for shard := range s.shards {
		s.accounts[shard] = s.keysOn(shard, s.accounts[shard]+1, 1)[0]
		ids = append(ids, s.accounts[shard])
		s.admin(shard, fmt.Sprintf("insert into accounts values (%d)", ids[shard]))
		sql += fmt.Sprintf("select from accounts where id = %d for update; ", ids[shard])
	}
	for _, shard := range changed {
		sql += setBalance(ids[shard], 1)
	}
	w, s.locked[name] = dial(s, s.endpoint()), ids
	rig.Must(s, answerEnds(w.query(sql), "Ready(T)"))
	return w, ids
}

func answerEnds(answer, suffix string) error {
	return differ(answer, answer[max(0, len(answer)-len(suffix)):], suffix)
}

// inFirstStep returns a transaction whose commit waits for its deferred checks on s2, until proceed is called.
func (s *stall) inFirstStep() (w *wire, proceed func()) {
	s.Helper()
	w, ids := s.begin("the first step of a commit", 0)
	gate := connect(s, s.direct(1, "postgres"))
	gate.exec("select pg_advisory_lock(7)")
	w.send(msgQuery(setBalance(ids[1], 7) + "commit"))
	gate.await("1", "select count(*) from pg_locks where locktype = 'advisory' and objid = 7 and not granted")
	return w, gate.close
}

// holdCommit has w's commit wait at a point.
func (s *stall) holdCommit(w *wire, at failpoint.Point) {
	s.Helper()
	s.order(s.coordinator, points{at: holds})
	w.send(msgQuery("commit"))
	s.awaitHeld(s.coordinator, at)
}

// wantUnlocked fails unless all the transactions' rows on the shards are free within lockLimit.
func (s *stall) wantUnlocked(shards ...int) {
	s.Helper()
	var all sync.WaitGroup
	began := time.Now()
	for _, shard := range shards {
		statements := map[string]string{"a reference table": "select from rates for update"}
		for name, ids := range s.locked {
			statements[name] = fmt.Sprintf("select from accounts where id = %d for update", ids[shard])
		}
		for name, sql := range statements {
			c := connect(s, s.direct(shard, "postgres"))
			all.Go(func() {
				if _, err := c.try(fmt.Sprintf("set statement_timeout = '%v'; %s", lockLimit, sql)); err != nil {
					s.Errorf("%s: the row on %s is still locked: %v", name, s.shards[shard].Name, err)
				}
			})
		}
	}
	if all.Wait(); s.Failed() {
		s.FailNow()
	}
	s.Logf("the rows were free after %v", time.Since(began))
}

// wantBalances waits for recovery, and fails unless the accounts have these balances.
func (s *stall) wantBalances(ids []int64, balances ...string) {
	s.Helper()
	s.awaitResolved()
	for shard, id := range ids {
		sql := fmt.Sprintf("select balance from accounts where id = %d", id)
		rig.Must(s, differ(sql, s.admin(shard, sql), balances[shard]))
	}
}

func (s *stall) freeze(process *rig.Sidecar) (resume func()) {
	rig.Must(s, process.Signal(syscall.SIGSTOP))
	resume = sync.OnceFunc(func() {
		s.writeOrders(process, nil) // no earlier: some threads may run for a moment after SIGSTOP
		rig.Must(s, process.Signal(syscall.SIGCONT))
	})
	s.Cleanup(resume)
	return resume
}

func (s *stall) silence(shard int) (resume func()) {
	rig.Must(s, s.shards[shard].Pause())
	resume = sync.OnceFunc(func() { rig.Must(s, s.shards[shard].Resume()) })
	s.Cleanup(resume)
	s.order(s.coordinator, nil)
	return resume
}

// slowCommitDuringFlush has a commit take the shard's lock while a flush keeps all writers of accounts waiting.
func (s *stall) slowCommitDuringFlush() {
	s.order(s.survivor, points{failpoint.Advancing: holds})
	s.order(s.coordinator, points{failpoint.Advanced: holds})
	s.admin(0, `vacuum full accounts`) // new storage makes the sidecars flush the table
	s.awaitPhase(shard.Preparing)
	slow, proceed := s.inFirstStep()
	other, _ := s.begin("another writer", 0, 1)
	s.order(s.survivor, nil)
	s.order(s.coordinator, nil)

	rig.Must(s, answerEnds(other.query("commit"), "Complete(COMMIT) Ready(I)"))
	s.awaitPhase(shard.Done)
	proceed()
	rig.Must(s, answerEnds(slow.until("Ready"), "Complete(COMMIT) Ready(I)"))
}

// slowIsNotDead outlasts every limit, while s3 answers no poll.
func (s *stall) slowIsNotDead() {
	idle, _ := s.begin("idle", 0, 1)
	busy, ids := s.begin("busy", 0, 1)
	committing, proceed := s.inFirstStep()
	s.admin(2, `alter role ringside nologin`)
	s.admin(2, `select pg_terminate_backend(pid) from pg_stat_activity where usename = 'ringside'`)
	answer := busy.query(fmt.Sprintf("select pg_sleep(9) from accounts where id = %d", ids[2]))
	s.admin(2, `alter role ringside login`)
	rig.Must(s, answerEnds(answer, "Ready(T)"))
	proceed()
	for _, answer := range []string{committing.until("Ready"), idle.query("commit"), busy.query("commit")} {
		rig.Must(s, answerEnds(answer, "Complete(COMMIT) Ready(I)"))
	}
}

func (s *stall) frozenSidecar() {
	idle, hot := s.begin("idle", 0, 1, 2)
	rig.Must(s, answerEnds(idle.query("set idle_in_transaction_session_timeout = 0; update rates set n = 1; "+
		"select pg_advisory_unlock_all()"), "Ready(T)"))
	queued, _ := s.begin("waiting for a row")
	queued.send(msgQuery("set local lock_timeout = '1h'; " + setBalance(hot[1], 2)))
	pipeline, ids := s.begin("a pipeline")
	pipeline.send(append(msgsOnce(setBalance(ids[1], 1)), msgFlush)...)
	pipeline.until("Complete")
	copying, _ := s.begin("COPY")
	copying.send(msgQuery("copy accounts from stdin"))
	copying.until("CopyIn")
	prepared, ids := s.begin("a prepared commit", 0, 1)
	s.inFirstStep()
	s.holdCommit(prepared, failpoint.Prepared)

	resume := s.freeze(s.coordinator)
	s.wantUnlocked(0, 1, 2)
	resume()
	lostSession(idle, idle.query("commit"), "Ready(I)")
	lostSession(prepared, prepared.until("Ready"), "Ready(I)")
	s.wantBalances(hot, "0", "0", "0")
	s.wantBalances(ids, "0", "0", "0")
}

// allSidecarsFrozen leaves the commits to the servers' own timers. The pause is not taken for the shards' silence.
func (s *stall) allSidecarsFrozen() {
	idle, _ := s.begin("idle", 0, 1)
	delete(s.locked, "idle")
	onePhase, _ := s.begin("a commit in one phase", 1)
	_, proceed := s.inFirstStep()
	s.holdCommit(onePhase, failpoint.Committing)

	resumeSurvivor, resume := s.freeze(s.survivor), s.freeze(s.coordinator)
	proceed()
	s.wantUnlocked(0, 1, 2)
	resumeSurvivor()
	resume()
	rig.Must(s, answerEnds(idle.query("select pg_sleep(1)"), "Ready(T)"))
}

func (s *stall) silentShard() {
	idle, _ := s.begin("idle", 0, 1, 2)
	statements := map[*wire]string{}
	for _, sql := range []string{
		"/* ringside: shard=s2 */ select 1", "select count(*) from accounts", "update rates set n = 2",
	} {
		w, _ := s.begin(sql, 0, 1)
		statements[w] = sql
	}
	rollingBack, _ := s.begin("a rollback", 0, 1)
	copying, _ := s.begin("COPY")
	copying.send(msgQuery("copy accounts from stdin"))
	copying.until("CopyIn")
	decided, ids := s.begin("a decided commit", 0, 1)
	committing, _ := s.inFirstStep()
	s.holdCommit(decided, failpoint.Decided)

	resume := s.silence(1)
	rollingBack.send(msgQuery("rollback"))
	for w, sql := range statements {
		w.send(msgQuery(sql))
	}
	s.wantUnlocked(0, 2)
	for w := range statements {
		rig.Must(s, answerEnds(w.until("Ready"), "Error(08006) Ready(E)"))
	}
	rig.Must(s, answerEnds(idle.query("commit"), "Error(08006) Ready(I)"))
	rig.Must(s, answerEnds(committing.until("Ready"), "Error(08006) Ready(I)"))
	rig.Must(s, answerEnds(decided.until("Ready"), "Error(08007) Ready(I)"))
	resume()
	s.wantBalances(ids, "1", "1", "0")
}

// silentDecider leaves a prepared branch on s2 that only s1, which has the catalog too, can decide.
func (s *stall) silentDecider() {
	routing, _ := s.begin("a statement that needs the schema", 2)
	w, _ := s.begin("a prepared commit", 0, 1)
	s.holdCommit(w, failpoint.Prepared)
	resume := s.silence(0)
	routing.send(msgQuery("select from unknown_table"))
	s.wantUnlocked(2)
	lostSession(w, w.until("Ready"), "Ready(I)")
	branch := s.admin(1, "select gid from pg_prepared_xacts")
	if branch == "" {
		s.Fatalf("no branch is left prepared; the commit has ended with %+v", w.lastError)
	}
	rig.Eventually(s, func() error {
		if out := s.survivor.Run("status"); !strings.Contains(out.Stdout, branch) {
			return fmt.Errorf("the status lacks the branch %q: %+v", branch, out)
		}
		return nil
	})
	resume()
	s.awaitResolved()
}
