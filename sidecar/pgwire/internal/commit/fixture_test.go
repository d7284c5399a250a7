package commit

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"

	"ringside/internal/pgpool"
	"ringside/internal/rig"
	"ringside/internal/sql/bind"
	"ringside/internal/sql/wire"
	"ringside/shard"
	"ringside/shard/origin"
	"ringside/sidecar/internal/sqlstats"
	"ringside/sidecar/pgwire/internal/backend"
	"ringside/sidecar/pgwire/internal/scripted"
)

// The statements of the fixture's client, caller and row service.
const (
	clientSQL  = "the client's last statement"
	checksSQL  = "check the tables"
	guardOnSQL = "turn the guard on"
	reportSQL  = "report"
	recheckSQL = "check ownership"
	idsSQL     = "check drawn ids"
)

var errCheck = errors.New("a check has failed")

// scenario is a transaction at the moment of its commit.
type scenario struct {
	name string
	Facts
	running     bool // the client's last statement has not been answered
	oldCheck    bool
	ringChanges bool        // so that the row service prepares the commit anew
	shards      []shardCase // s1, which is the home shard, s2, ...
	refusal     string      // the SQLSTATE with which it ends although nothing fails
}

// shardCase is what the sidecar knows of a branch, and what is true of it.
type shardCase struct {
	BranchFacts
	changes              bool // it has changed rows or definitions
	cached               bool // and reports keys with the client's statement
	cachedAtCommit       bool // or only with COMMIT
	stops                bool // the check of its tables fails
	unique               bool // its write has noted a unique value
	unguarded            bool // its write has skipped the guard
	confirmed            bool // its tables were checked before its writes, and it has drawn no ids
	busyBarrier          bool // the first try fails
	noRoom, serializable bool
	lacksGrant           string // what ringside's role needs to finish the branch, once it is prepared
}

// fault is the one thing that goes wrong in a trial.
type fault struct {
	shard       string
	at          int // among the statements that the shard runs
	failure     scripted.Failure
	code        string
	unconfirmed bool   // instead of a failure, the statement warns of a cancelled wait for the standby
	call        string // or this call of Checks or Rows fails
	cancelled   bool   // or the client has asked to cancel
}

// trial is one commit of a scenario. It implements Checks and Rows, and judges each COMMIT as a shard runs it.
type trial struct {
	t *testing.T
	scenario
	fault fault

	mu      sync.Mutex
	on      []*shardModel
	failed  string // the check that has failed, so that no change may commit
	struck  string // the statement that the fault has met
	calls   []string
	poisons int // that were put early, and not lifted

	plans  bytes.Buffer
	result Result
	err    error
}

// work is what a branch has done for its commit, and what a rollback to a savepoint takes back.
type work struct {
	checked, passedBarrier bool
	holds, guardOn         bool
	decisions              int
}

type savepoint struct {
	name string
	work
}

// shardModel is a branch as its server has it. It implements Session.
type shardModel struct {
	*trial
	shardCase
	name    string
	session *scripted.Session
	state   State

	work
	savepoints                       []savepoint
	begun                            bool // the set-up is over
	setUp                            int  // statements until then
	ran                              int  // and since
	prepared, committed, invalidated bool
	wentLongWay                      bool
}

func play(t *testing.T, sc scenario, f fault) *trial {
	tr, loop := &trial{t: t, scenario: sc, fault: f}, scripted.NewLoop(t)
	onlyPlan := func(_ []string, a slog.Attr) slog.Attr {
		if a.Key != "plan" {
			return slog.Attr{}
		}
		return a
	}
	c := New(Config{LockWait: time.Second, BarrierTimeout: rig.Limit, BarrierTurn: time.Second, MaxAge: rig.Limit}, Deps{
		Runner: loop.Runner, Rows: tr, PoisonEarly: tr.poisonEarly,
		Counts: &sqlstats.Counts{},
		Log:    slog.New(slog.NewTextHandler(&tr.plans, &slog.HandlerOptions{Level: slog.LevelDebug, ReplaceAttr: onlyPlan})),
	})
	loop.Do(func() {
		tx := Transaction{Facts: sc.Facts, Task: loop.Task(), Checks: tr}
		for _, given := range sc.shards {
			tx.Effects |= given.Effects
			tx.Branches = append(tx.Branches, tr.open(loop, given))
		}
		if sc.running {
			tr.on[0].post(clientSQL)
		}
		tx.Task.Cancelled = f.cancelled
		tr.result, tr.err = c.Run(tx)
		if tx.Task.Shielded() {
			t.Error("the task is still shielded")
		}
		_ = backend.SettleAll(tx.Branches) // the servers run whatever is still on its way
	})
	rig.Await(t, "the early poison is lifted", func() bool {
		tr.mu.Lock()
		defer tr.mu.Unlock()
		return tr.poisons == 0
	})
	loop.Stop()
	return tr
}

func (tr *trial) open(loop *scripted.Loop, given shardCase) *Branch {
	given.Home = len(tr.on) == 0
	m := &shardModel{trial: tr, shardCase: given, name: fmt.Sprint("s", len(tr.on)+1)}
	m.session = loop.Open(m.name, m.run)
	m.session.OnReceive = func(notice wire.Message) {
		n := wire.DecodeError(notice)
		m.state.TakeNotice([]byte(n.Code), []byte(n.Message), []byte(n.Detail), []byte(n.Routine))
	}
	m.post("begin")
	if !tr.running {
		m.post(clientSQL)
	}
	if err := m.session.Settle(); err != nil {
		tr.t.Error(err)
	}
	tr.mu.Lock()
	defer tr.mu.Unlock()
	m.begun, m.setUp = true, len(m.session.Received())
	tr.on = append(tr.on, m)
	return &Branch{Backend: m.session.Backend, State: &m.state, Session: m, BranchFacts: given.BranchFacts}
}

func (m *shardModel) received() []scripted.Statement { return m.session.Received()[m.setUp:] }

func (m *shardModel) post(sql string) { m.session.Post(wire.Own(sql), wire.NoArguments) }

func (m *shardModel) CatchUp()         {}
func (m *shardModel) AskWrote()        { m.state.AskWroteIn(m.session.Backend) }
func (m *shardModel) SendAfterCommit() { m.post("read the settings") }

func (m *shardModel) MayStop() bool { return !m.confirmed }
func (m *shardModel) NoteStopped()  {}

func (m *shardModel) SendPlainChecks() {
	if !m.confirmed {
		m.post(checksSQL)
	}
}

func (m *shardModel) SendTriggersOn() {
	if m.unguarded {
		m.post(guardOnSQL)
	}
}

func (m *shardModel) SendRecheck() {
	if m.Claims && !m.AtRest {
		m.post(recheckSQL)
	}
}

func (m *shardModel) Recheck() error {
	if m.oldCheck {
		m.post(recheckSQL)
	}
	return m.session.Settle()
}

func (m *shardModel) AskDrawnIDs(bool) {
	if m.BranchFacts.Effects.Has(bind.Writes) && !m.confirmed {
		m.post(idsSQL)
	}
}

func isCommit(sql string) bool { return sql == "commit" || sql == "commit and chain" }

// run is the shard's script.
func (m *shardModel) run(sql string, _ [][]byte) scripted.Reply {
	m.mu.Lock()
	defer m.mu.Unlock()
	f := m.fault
	strikes := m.begun && f.shard == m.name && f.at == m.ran
	if m.begun {
		m.ran++
	}
	if !strikes {
		return m.apply(sql)
	}
	m.struck = sql
	if f.unconfirmed {
		reply := m.apply(sql)
		reply.Notices = append(reply.Notices, pgproto3.NoticeResponse{Routine: pgpool.CancelledWaitRoutine})
		return reply
	}
	switch {
	case f.failure == scripted.Error && f.code == "" && m.longWayRepeats(sql):
	case isCommit(sql) && !m.changes:
	case f.failure != scripted.LostAfter || !m.changes: // a writer's COMMIT may be in the same pipeline
		m.failed = sql
	}
	if f.failure != scripted.LostAfter {
		return scripted.Reply{Failure: f.failure, Code: f.code}
	}
	reply := m.apply(sql)
	if reply.Failure == scripted.Error {
		return scripted.Reply{Failure: scripted.LostBefore} // the server would skip the rest
	}
	reply.Failure = f.failure
	return reply
}

// longWayRepeats reports whether a statement is among the checks of a plain commit, for which the long way can make up.
func (m *shardModel) longWayRepeats(sql string) bool {
	inChecks := sql == checksSQL || strings.Contains(sql, "ringside.unique_rows") || (m.checked && !m.wentLongWay)
	isLater := sql == recheckSQL || isCommit(sql) || strings.Contains(sql, "held_view") || (sql == idsSQL && m.holds)
	return inChecks && !isLater && !m.committed
}

func (m *shardModel) apply(sql string) (reply scripted.Reply) {
	keys := []pgproto3.NoticeResponse{{Code: "RS101", Message: "0123456789abcdef", Detail: "37"}}
	letter := map[bool]string{true: "t", false: "f"}
	switch has := func(part string) bool { return strings.Contains(sql, part) }; {
	case sql == clientSQL && m.cached:
		reply.Notices = keys
	case has("savepoint "):
		m.applySavepoint(strings.Fields(sql))
	case sql == checksSQL && m.stops, has("ringside.reported") && m.cached, has("ringside.unique_rows") && m.unique:
		reply.Failure, reply.Code = scripted.Error, "RS105"
	case sql == checksSQL:
		m.checked = true
	case sql == guardOnSQL:
		m.guardOn = true
	case has("pg_advisory_xact_lock_shared"):
		m.holds = true
	case has("constraints all") && m.unguarded && !m.guardOn && !m.checked && !m.confirmed:
		m.t.Errorf("%s may fire deferred triggers of a user while its guard is off", m.name)
	case has("held_view"):
		return scripted.Row("")
	case sql == reportSQL:
		m.checked, m.wentLongWay = true, true
		return scripted.Row("")
	case has("xact_id_if_assigned"):
		return scripted.Row(wire.Bool(m.changes || m.serializable))
	case has("describe_branch"):
		return scripted.Row(letter[m.changes], letter[m.serializable], letter[!m.noRoom], m.lacksGrant, "")
	case has("pass_barrier"):
		m.passedBarrier, m.busyBarrier = !m.busyBarrier, false
		return scripted.Row(wire.Bool(m.passedBarrier))
	case has("ringside.decide"):
		m.decisions++
		return scripted.Row("the decision")
	case has("max_prepared_transactions"):
		return scripted.Row("0")
	case has("prepare transaction"):
		m.prepared = true
	case has("rollback prepared"):
		m.prepared = false
	case isCommit(sql), has("commit prepared"):
		m.judgeCommit()
		m.committed = true
		if m.cachedAtCommit {
			reply.Notices = keys
		}
	}
	return reply
}

func (m *shardModel) applySavepoint(words []string) {
	verb, name := words[0], words[len(words)-1]
	if verb == "savepoint" {
		m.savepoints = append(m.savepoints, savepoint{name, m.work})
		return
	}
	for i, s := range slices.Backward(m.savepoints) {
		switch {
		case s.name != name:
			continue
		case verb == "release":
			m.savepoints = m.savepoints[:i]
		default:
			m.savepoints, m.work = m.savepoints[:i+1], s.work
		}
		return
	}
	m.t.Errorf("%s has no savepoint %s", m.name, name)
}

// judgeCommit has the invariants that hold at the moment at which a branch commits.
func (m *shardModel) judgeCommit() {
	forbid := func(broken bool, what string) {
		if broken {
			m.t.Errorf("%s commits %s", m.name, what)
		}
	}
	writers := m.writers()
	decides := m.changes && len(writers) > 1 && !m.prepared
	forbid(decides && m.decisions != 1, "without exactly one decision")
	forbid(!decides && m.decisions > 0, "a decision that was only guessed")
	if !m.changes {
		for _, w := range writers {
			forbid((m.Ran || m.RunsTriggers) && !w.committed, "and frees its locks before the changes of "+w.name)
		}
		return
	}
	forbid(m.failed != "" && !m.prepared, "after the failure of: "+m.failed)
	forbid(!m.checked && !m.confirmed && !m.Bare, "without its checks or its report")
	forbid(m.unique && !slices.Contains(m.calls, "AfterStop"), "a unique value that was not checked")
	forbid(m.unguarded && m.wentLongWay && !m.guardOn, "the long way while its guard is off")
	for _, w := range writers {
		forbid(len(writers) > 1 && !w.passedBarrier, "before the barrier is passed on "+w.name)
		forbid(decides && w != m && !w.prepared, "before the branch is prepared on "+w.name)
	}
}

func (tr *trial) writers() []*shardModel {
	return slices.DeleteFunc(slices.Clone(tr.on), func(m *shardModel) bool { return !m.changes })
}

func (tr *trial) update(name string, change func(*shardModel)) {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	change(tr.on[slices.IndexFunc(tr.on, func(m *shardModel) bool { return m.name == name })])
}

// call records a call, and fails it if that is the fault.
func (tr *trial) call(name string) error {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	tr.calls = append(tr.calls, name)
	if name != tr.fault.call {
		return nil
	}
	tr.failed = name
	return errCheck
}

func (tr *trial) OwnershipIsOld() bool           { return tr.oldCheck }
func (tr *trial) AfterStop(string) error         { return tr.call("AfterStop") }
func (tr *trial) DrawnIDs() error                { return tr.call("DrawnIDs") }
func (tr *trial) BeforeCommit(name string) error { return tr.call("BeforeCommit " + name) }

func (tr *trial) PrepareSQL(string, bool) string { return "savepoint ringside_commit; " + reportSQL }

func (tr *trial) poisonEarly(_ context.Context, name string, _ *origin.Report) (EarlyCommit, func()) {
	tr.update(name, func(m *shardModel) { m.poisons++ })
	commit := func(ctx context.Context, tx origin.ClientTx, r *origin.Report) error {
		if err := tr.call("EarlyCommit"); err != nil {
			return err
		}
		return tr.CommitSQL(ctx, name, tx, r)
	}
	return commit, func() { tr.update(name, func(m *shardModel) { m.poisons-- }) }
}

func (tr *trial) CommitSQL(ctx context.Context, name string, tx origin.ClientTx, r *origin.Report) error {
	if err := tr.call("poison " + name); err != nil {
		return err
	}
	if tr.ringChanges {
		for _, sql := range []string{"rollback to savepoint ringside_commit", tr.PrepareSQL(name, false)} {
			if _, err := tx.Exec(sql); err != nil {
				return err
			}
		}
	}
	if err := tx.Commit(""); err != nil {
		return err
	}
	return tr.CommittedSQL(ctx, name, r)
}

func (tr *trial) CommittedSQL(_ context.Context, name string, r *origin.Report) error {
	if r.Empty() {
		return nil
	}
	if err := tr.call("invalidate " + name); err != nil {
		return outcomeUnknown(err)
	}
	tr.update(name, func(m *shardModel) { m.invalidated = m.committed })
	return nil
}

// CommitBranches sends what the row service does, whose own tests cover its protocol.
func (tr *trial) CommitBranches(ctx context.Context, branches []origin.Branch, each origin.ExecEach) error {
	onOthers := func(sql string) error {
		return cmp.Or(each(append([]string{""}, slices.Repeat([]string{sql}, len(branches)-1)...))...)
	}
	changes := make([]origin.BranchChanges, len(branches))
	for i, b := range branches {
		changes[i].Shard = b.Shard
		if !b.Report.Empty() {
			changes[i].Keyspaces = []string{"users"}
		}
	}
	id, err := origin.Decide(branches[0].Tx, tr.Epoch, changes)
	if err != nil {
		return err
	}
	if id != "the decision" {
		tr.t.Errorf("the decision has the id %q", id)
	}
	if err = onOthers("prepare transaction 'x'"); err == nil {
		err = branches[0].Tx.Commit("")
	}
	if err != nil {
		if !errors.Is(err, shard.ErrOutcomeUnknown) {
			_ = onOthers("rollback prepared 'x'")
		}
		return err
	}
	_ = onOthers("commit prepared 'x'")
	for _, b := range branches {
		// Where the client's session has failed to, one of the sidecar's own commits the branch.
		tr.update(b.Shard, func(m *shardModel) { m.committed = m.committed || m.prepared })
		err = cmp.Or(err, tr.CommittedSQL(ctx, b.Shard, b.Report))
	}
	return err
}
