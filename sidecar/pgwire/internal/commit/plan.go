package commit

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/sqlerr"
	"ringside/shard/origin"
)

// This file decides how a transaction commits. It is pure.

// Kind is what a Plan does. The package's comment says when each is chosen.
type Kind string

// The kinds of plans.
const (
	AskIdle   Kind = "ask the idle branches"
	Fence     Kind = "fence all branches"
	NoWriter  Kind = "no writer"
	OneWriter Kind = "one writer"
	TwoPhases Kind = "two phases" // the first writer decides
)

// Way is how the branch of OneWriter commits.
type Way string

// The ways to commit in one session.
const (
	Plainly      Way = "plainly"               // no report can concern the sidecar
	BehindChecks Way = "behind its checks"     // if one stops the commit, it goes on as AfterReport
	IfUnwritten  Way = "if it has not written" // otherwise it goes on as AfterReport
	AfterReport  Way = "after its report"      // the sidecar sees the shard's report, and then sends COMMIT
	AfterFence   Way = "after the fence"       // likewise, but Fence has run the checks
)

// Plan says what a commit does next. It names the branches by their shards.
type Plan struct {
	Kind    Kind
	Way     Way      // only for OneWriter
	Writers []string // that may have changed rows
	// Last have changed nothing. They end after the writers, so that their locks cover the writes, and a listener that
	// they notify finds the rows.
	Last   []string
	Beside []string // have neither changes nor such locks or notifications, and do not wait for the writer
}

// String returns the plan in one line.
func (p Plan) String() string {
	list := func(label string, shards []string) string {
		if len(shards) == 0 {
			return ""
		}
		return label + strings.Join(shards, ", ")
	}
	text := string(p.Kind) + list(": ", p.Writers)
	if p.Way != "" {
		text += " " + string(p.Way)
	}
	return text + list("; beside: ", p.Beside) + list("; last: ", p.Last)
}

// asks reports whether the plan ends no branch, so that another must follow.
func (p Plan) asks() bool { return p.Kind == AskIdle || p.Kind == Fence }

// stage is the last plan that has asked the shards.
type stage uint8

const (
	unasked stage = iota
	askedIdle
	askedByFence
)

// situation is all that a plan depends on, apart from the branches.
type situation struct {
	Facts
	learnt       stage
	mustWait     bool // no COMMIT may be sent before the session has answered
	shapeWaits   bool // see stoppedShapes
	checkIsAging bool // see Config.MaxAge
}

// observed is all that is known of a branch.
type observed struct {
	BranchFacts
	origin.BranchState // zero before Fence
	shard              string
	running            bool // its last statement has not been answered
	broken             bool // it has failed, or is lost
	reported           bool // see State.HasReported
	mayHaveWritten     bool // see State.MayHaveWritten
}

// likelyWriter reports whether asking the shard would be a round trip in vain.
func (b observed) likelyWriter() bool { return b.Effects.Has(bind.Writes) && b.mayHaveWritten }

// onlyDefines reports whether the client has sent the shard DDL, and no other statement that may write.
func (b observed) onlyDefines() bool {
	return b.Effects.Has(bind.Alters) && !b.Effects.Has(bind.Writes)
}

// claimToDecide is highest for the branch that most likely cannot be prepared. PostgreSQL prepares no transaction that
// has declared a held cursor, or has used NOTIFY, LISTEN or a temporary table. Only a trigger does any of the
// last three on another shard than the home shard.
func (b observed) claimToDecide() int {
	switch {
	case b.Effects.Has(bind.DeclaresCursor) && b.Effects.Has(bind.SessionState):
		return 3
	case b.Effects.Has(bind.Notifies) && !b.Home:
		return 2
	case b.Home:
		return 1
	}
	return 0
}

// plan returns the next plan, or the reason why the transaction cannot commit.
func (s situation) plan(branches []observed) (Plan, error) {
	if only := branches[0]; len(branches) == 1 {
		return Plan{Kind: OneWriter, Way: s.way(only), Writers: []string{only.shard}}, nil
	}
	likely, unexpected, reported := 0, false, false
	for _, b := range branches {
		reported = reported || b.reported
		if b.likelyWriter() {
			likely++
		} else if b.mayHaveWritten {
			unexpected = true
		}
	}
	writes, alters := s.Effects.Has(bind.Writes), s.Effects.Has(bind.Alters)
	onlyReads := !writes && !alters && !reported
	mayHaveOneWriter := writes && !alters && !s.Chain && likely <= 1
	switch {
	case s.learnt == askedByFence, onlyReads:
		return planByStates(branches)
	case mayHaveOneWriter && s.learnt == unasked:
		return Plan{Kind: AskIdle}, nil
	case mayHaveOneWriter && !unexpected:
		return s.planOneWriter(branches), nil
	}
	return Plan{Kind: Fence}, nil
}

// way decides whether COMMIT can be sent at once in the one branch that may have changed rows.
func (s situation) way(b observed) Way {
	writes := s.Effects.Has(bind.Writes)
	switch {
	case s.mustWait, s.Chain, s.Effects.Has(bind.Alters), b.broken, b.reported, b.running && s.checkIsAging:
		return AfterReport
	case b.running && (!writes || s.Effects.Has(bind.CopyIn)): // a read may yet report rows, and a load takes long
		return AfterReport
	case !writes, s.Bare:
		return Plainly
	case s.likelyUnwritten():
		return IfUnwritten
	case !s.Plain, b.running && (s.WritesCached || s.shapeWaits):
		return AfterReport
	case b.running && s.Reads && s.Spread: // a read may have waited for a migration, and no check covers its tables
		return AfterReport
	}
	return BehindChecks
}

// besideEffects are the effects of a transaction whose idle branches may end before its writer has.
const besideEffects = bind.Writes | bind.LocalSettings | bind.Traces

// planOneWriter follows AskIdle, to which all branches but one at most have answered that they have not written.
func (s situation) planOneWriter(branches []observed) Plan {
	p := Plan{Kind: NoWriter}
	if i := slices.IndexFunc(branches, observed.likelyWriter); i >= 0 {
		p = Plan{Kind: OneWriter, Way: s.way(branches[i]), Writers: []string{branches[i].shard}}
	}
	allWait := p.Kind == NoWriter || s.RunsTriggers || s.Effects&^besideEffects != 0
	for _, b := range branches {
		switch {
		case b.likelyWriter():
		case allWait || b.Ran:
			p.Last = append(p.Last, b.shard)
		default:
			p.Beside = append(p.Beside, b.shard)
		}
	}
	return p
}

// planByStates plans by the origin.BranchState of each branch.
func planByStates(branches []observed) (Plan, error) {
	p := Plan{Kind: NoWriter}
	var writers []observed
	for _, b := range branches {
		if b.Wrote {
			writers = append(writers, b)
		} else {
			p.Last = append(p.Last, b.shard)
		}
	}
	if len(writers) == 0 {
		return p, nil
	}
	if !isMigration(writers) && slices.ContainsFunc(branches, func(b observed) bool { return b.Serializable }) {
		return Plan{}, sqlerr.Refuse(sqlerr.NotSupported,
			"Keep it to one shard key, or use REPEATABLE READ and lock what it reads.",
			"a SERIALIZABLE transaction cannot write and use several shards: no server sees all of its conflicts")
	}
	slices.SortStableFunc(writers, func(a, b observed) int { return cmp.Compare(b.claimToDecide(), a.claimToDecide()) })
	for _, b := range writers {
		p.Writers = append(p.Writers, b.shard)
	}
	if err := refuseToPrepare(writers[1:]); err != nil {
		return Plan{}, err
	}
	p.Kind = TwoPhases
	if len(writers) == 1 {
		p.Kind, p.Way = OneWriter, AfterFence
	}
	return p, nil
}

// isMigration reports whether the writers have run DDL, and have changed rows only on the home shard, where a migration
// records itself.
func isMigration(writers []observed) bool {
	defines := func(b observed) bool { return b.Effects.Has(bind.Alters) }
	changesRows := func(b observed) bool { return !b.Home && !b.onlyDefines() }
	return slices.ContainsFunc(writers, defines) && !slices.ContainsFunc(writers, changesRows)
}

// refuseToPrepare returns why one of the branches must not be prepared, or nil.
func refuseToPrepare(branches []observed) error {
	for _, b := range branches {
		switch {
		case !b.HasRoom:
			return noRoomError{b.shard}
		case b.LackingGrant != "":
			return sqlerr.Refuse(sqlerr.NotSupported, fmt.Sprintf(`Run "%s" on every shard.`, b.LackingGrant),
				"the transaction has changed several shards, and after a failure no sidecar would be allowed to finish "+
					"its commit on %s", b.shard)
		}
	}
	return nil
}

// noRoomError says that a shard cannot prepare another transaction.
type noRoomError struct{ shard string }

func (e noRoomError) Error() string {
	return "the transaction has changed several shards and needs a two-phase commit, which " +
		e.shard + " cannot prepare"
}

// forClient tells a passing lack from a setting that allows no prepared transaction at all.
func (e noRoomError) forClient(disabled bool) error {
	const cure = "Set max_prepared_transactions to max_connections on every shard, and restart it."
	if disabled {
		return sqlerr.Refuse(sqlerr.NotSupported, cure, "%v: max_prepared_transactions is 0", e)
	}
	return sqlerr.Refuse(sqlerr.OutOfMemory, "Repeat the transaction. "+cure,
		"%v: maximum number of prepared transactions reached", e)
}
