package commit

import (
	"ringside/internal/each"
	"ringside/internal/pgpool"
	"ringside/internal/sql/bind"
	"ringside/internal/sql/wire"
	"ringside/shard/origin"
	"ringside/sidecar/pgwire/internal/backend"
)

// AlteredNotice is the message by which ringside.prepare_commit tells of DDL that a function has run.
const AlteredNotice = "ringside_altered"

// keysNoticeCode is the SQLSTATE with which ringside.report tells of keys.
const keysNoticeCode = "RS101"

// wroteStatement says whether a branch may have changed or locked a row, or must be refused beside one that has.
var wroteStatement = wire.Own(`select pg_catalog.pg_current_xact_id_if_assigned() is not null
or pg_catalog.current_setting('transaction_isolation') operator(pg_catalog.=) 'serializable'`)

// Branch is the part of a transaction that is in one session. It serves for one commit.
type Branch struct {
	*backend.Backend
	*State
	Session
	BranchFacts

	fenced     fenced
	decision   earlyDecision
	barrierTry *backend.Answer // nil: it was not sent the first try
}

// Session has the statements that the caller adds to the round trips of a commit. Only Recheck waits.
type Session interface {
	// CatchUp sends the transaction's savepoints and settings that the session lacks.
	CatchUp()
	// SendRecheck sends the checks that the shard still owns the rows on which the transaction relies.
	SendRecheck()
	// Recheck settles the session, and checks its ownership again if the last check is old.
	Recheck() error
	// AskWrote calls State.AskWroteIn.
	AskWrote()
	// AskDrawnIDs asks whether a client may have given an id that the transaction has drawn. With stops a yes is an
	// error; otherwise Checks.DrawnIDs takes the answer.
	AskDrawnIDs(stops bool)
	// SendPlainChecks sends the checks of the tables of a plain transaction.
	SendPlainChecks()
	// MayStop reports whether that or AskDrawnIDs would send anything.
	MayStop() bool
	// NoteStopped follows a failure of those checks or of later ones, from which the commit goes on the long way.
	NoteStopped()
	// SendTriggersOn ends the last write that has skipped triggers.
	SendTriggersOn()
	// SendAfterCommit follows COMMIT in a transaction with one branch. An error of its statements is not the commit's.
	SendAfterCommit()
}

// BranchFacts are what the caller knows of a branch.
type BranchFacts struct {
	Effects bind.Effects // of the statements that it was sent
	Home    bool         // it is on the home shard
	Ran     bool         // it has run a statement of the client as it is, and not only the parts of one
	Undone  bool         // the client has rolled back to a savepoint, and perhaps all writes with it
	Claims  bool         // the transaction relies on the shard to own some rows
	Keys    int          // how many keys of such rows are known
	AtRest  bool         // a fence keeps those rows on the shard (package rest)
	Vouched bool         // its one write is fenced and plain, and reports nothing (plain.Branch.Vouch)
	// Changed has the stripes of the rows that it may have changed. Zero says that they are not known.
	Changed origin.Stripes
}

// State is what a session has told during a transaction that its commit needs. The zero value is that of a new one.
type State struct {
	report  origin.Report
	notices keyNotices // that report has taken
	// wrote is the answer to wroteStatement, if the session has been sent nothing of the client's since.
	wrote        *backend.Answer
	unconfirmed  bool // the server has warned that a wait for its standby was cancelled
	altered      bool // the server has sent AlteredNotice
	committing   bool
	behindChecks bool // see CommitIsSent
	holding      span // see WaitsForCluster
}

// TakeNotice takes the fields of each notice, and reports whether it tells of changed keys, which no client is shown.
func (s *State) TakeNotice(code, message, detail, routine []byte) bool {
	if string(routine) == pgpool.CancelledWaitRoutine {
		s.unconfirmed = true
	}
	if s.committing && string(message) == AlteredNotice {
		s.altered = true
	}
	if !s.report.Note(code, message, detail) {
		return false
	}
	s.notices.add(code, message, detail)
	return true
}

// TakeKeys takes the keys that a plain write has, in the form in which its skipped trigger would have reported them.
func (s *State) TakeKeys(reporter string, keys []byte) {
	s.TakeNotice([]byte(keysNoticeCode), []byte(reporter), keys, nil)
}

// HasReported reports whether the shard has told of changes to cached rows.
func (s *State) HasReported() bool { return !s.report.Empty() }

// ForgetReport follows a rollback.
func (s *State) ForgetReport() { s.report.Reset() }

// Committing reports whether the commit has begun. From then on the caller must not restart the server's idle timers;
// see heartbeat.exclude.
func (s *State) Committing() bool { return s.committing }

// AskWroteIn follows the parts of a statement that writes, so that its commit has the answer without a round trip.
func (s *State) AskWroteIn(be *backend.Backend) {
	s.wrote = be.Ask(wroteStatement)
	be.Sync()
}

// ForgetWrote precedes whatever may write after AskWroteIn.
func (s *State) ForgetWrote() { s.wrote = nil }

func (s *State) knowsWrote() bool { return s.wrote != nil && s.wrote.Done }

// MayHaveWritten reports false only if the shard has said so.
func (s *State) MayHaveWritten() bool {
	return !s.knowsWrote() || wire.IsTrue(s.wrote.Rows[0][0]) || s.HasReported()
}

func (b *Branch) observe() observed {
	return observed{
		BranchFacts: b.BranchFacts, BranchState: b.fenced.state, shard: b.Shard(),
		running: b.Busy(), broken: b.Failed() || b.Lost() != nil,
		reported: b.HasReported(), mayHaveWritten: b.MayHaveWritten(),
	}
}

func observeEach(branches []*Branch) []observed {
	return each.Map(branches, (*Branch).observe)
}

func (b *Branch) likelyWriter() bool { return b.observe().likelyWriter() }

func (b *Branch) isIdle() bool { return b.Status() == wire.StatusIdle }

// firstLost returns why a session has ended, and with it the locks on what the transaction has read there; or nil.
func firstLost(branches []*Branch) error {
	for _, b := range branches {
		if b.Lost() != nil {
			return b.Lost()
		}
	}
	return nil
}
