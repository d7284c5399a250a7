package exec

import (
	"errors"
	"slices"
	"strings"
	"time"

	"ringside/internal/sql/plan"
	"ringside/internal/sql/plan/scatter"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/wire"
)

// This file keeps a statement on several shards from seeing half of a commit (promise P10). Without it:
//
//  1. A transfer commits on s1, and is still prepared on s2.
//  2. A query takes a snapshot on each, and sees the debit without the credit.
//
// The barrier prevents that, but takes three more round trips and holds commits up. So a query first shows that no such
// commit has overlapped it (shard/origin/sql/47-barrier.sql):
//
//   - Each branch of a commit gives its shard a new commit stamp, before any branch commits.
//   - A stamp is quiet once all branches up to it have ended. The sidecar keeps the last quiet stamp of each shard.
//   - Each shard compares its stamp with the quiet one, right after it has taken the query's snapshot.
//
// Suppose that all stamps are equal, and that a commit shows in one snapshot. It has then ended on that shard before
// the query was sent. So it had set its stamps everywhere by then, is within each quiet stamp, and shows in all
// snapshots. The same holds for a commit that the client has heard of. TestSearchOfTheBarrier checks this.
//
// If a stamp differs, no row is used and the query is repeated by the next snapshotMethod.

// snapshotMethod is how an attempt makes its snapshots agree. Each costs more than the one before.
type snapshotMethod uint8

const (
	unchecked     snapshotMethod = iota // only one snapshot counts, or none needs to agree
	byKnownStamps                       // the quiet stamps that the sidecar has
	byFreshStamps                       // those that it fetches first, in one round trip that holds up no commit
	byBarrier
)

// stampsLikelyFor is how long after a look at the stamps a query expects them to be unchanged.
const stampsLikelyFor = 100 * time.Millisecond

var (
	// stampStatement returns no row if the shard has the stamp $1 and has started at $2. Otherwise it returns these two
	// as ringside.quiet_stamp does. A server that has been promoted may have a prepared branch that had ended.
	stampStatement = wire.Own(`select ringside.quiet_stamp()
where (pg_catalog.pg_sequence_last_value('ringside.commit_stamp') operator(pg_catalog.=) $1::pg_catalog.int8
	and pg_catalog.pg_postmaster_start_time() operator(pg_catalog.=) $2::pg_catalog.timestamptz) is not true`)
	noStamp = wire.BinaryArguments(wire.Int8(0), wire.Int8(0)) // no server has started in the year 2000

	errOverlapped = errors.New("a commit on several shards may have overlapped the statement")
)

// quietStamps are the last quiet stamps of the shards. An outdated one does no harm, since no stamp returns.
type quietStamps struct {
	arguments map[string][]byte // of stampStatement, by shard
	// changes is how many statements in a row have found other stamps than the known ones.
	changes  int
	lookedAt time.Time
}

// keepChanging reports whether the next statement is likely to find other stamps too.
func (q *quietStamps) keepChanging() bool { return q.changes > 1 }

func (q *quietStamps) lacks(shard string) bool { return q.arguments[shard] == nil }

// take keeps the quiet stamps among the answers to stampStatement. It reports whether all shards have one.
func (q *quietStamps) take(answers []*Cursor) (quiet bool) {
	quiet = true
	for _, c := range answers {
		for row := range c.unread {
			stamp := row.Values(nil)[0]
			if stamp == nil {
				quiet = false
				continue
			}
			if q.arguments == nil {
				q.arguments = map[string][]byte{}
			}
			q.arguments[c.shard] = wire.BinaryArguments(stamp[:8], stamp[8:])
		}
	}
	return quiet
}

func stampDiffers(answer *Cursor) bool { return answer.hadRows }

// agreement is the part of an attempt that makes its snapshots agree.
type agreement struct {
	snapshots snapshotMethod
	// doubtful says that the stamps may well differ. The shards then answer the comparison before they run their parts.
	doubtful bool
	// isRepeated says that an earlier attempt has found other stamps.
	isRepeated bool
	quiet      map[Session][]byte // the arguments of stampStatement, from before the first snapshot
	compared   []*Cursor          // its answers
}

// chooseSnapshots sets the method of an attempt that reads these shards. It is no cheaper one than s.snapshots.
func (s *scattered) chooseSnapshots(readers []string) {
	p := s.prepared
	s.isRepeated = s.snapshots > byKnownStamps
	switch {
	case len(readers) < 2 || p.ChangesOneRow || !s.Sessions.ReadsConsistently():
		s.snapshots = unchecked
	case p.Writes: // it may wait long for the rows of one shard, and is costly to repeat
		s.snapshots = byBarrier
	case s.quietStamps.keepChanging() || slices.ContainsFunc(readers, s.quietStamps.lacks) || s.finalSnapshotIsLate():
		s.snapshots = max(s.snapshots, byFreshStamps)
	default:
		s.snapshots = max(s.snapshots, byKnownStamps)
	}
	s.doubtful = s.snapshots == byFreshStamps ||
		s.snapshots == byKnownStamps && s.Now().Sub(s.quietStamps.lookedAt) > stampsLikelyFor
}

func (s *scattered) comparesStamps() bool {
	return s.snapshots == byKnownStamps || s.snapshots == byFreshStamps
}

// finalSnapshotIsLate reports whether the last step reads tables, by a snapshot that it takes only when it runs. A
// write and a DECLARE do so.
func (s *scattered) finalSnapshotIsLate() bool {
	return s.prepared.FinalReads && (s.prepared.FinalWrites || s.method == plan.Cursor)
}

// savesForStamps reports whether the attempt needs a savepoint, so that it can be cancelled or undone if stamps differ.
func (s *scattered) savesForStamps() bool {
	return s.comparesStamps() && (s.finalSnapshotIsLate() || s.Sessions.HasBlock())
}

// runsAfterStamps reports whether the parts may have effects, and so run only when the stamps are known to be equal.
// The first rows of LockInOrder lock nothing.
func (s *scattered) runsAfterStamps() bool {
	p := s.prepared
	return s.comparesStamps() && p.Volatile && p.Locking != scatter.LockInOrder
}

// prepareSnapshots is the last step before the parts are sent.
func (s *scattered) prepareSnapshots() (err error) {
	readers := s.sessions
	if s.prepared.FinalReads {
		readers = s.withHome()
	}
	switch s.endBarrier(); s.snapshots {
	case unchecked:
		return nil
	case byBarrier:
		if err := s.lockAtHome(); err != nil {
			return err
		}
		s.barrier, err = s.Sessions.CloseBarrier(readers)
		return err
	case byFreshStamps:
		if err := s.fetchStamps(readers); err != nil {
			return err
		}
	}
	s.quiet = make(map[Session][]byte, len(readers))
	for _, session := range readers {
		s.quiet[session] = s.quietStamps.arguments[session.Shard()]
	}
	return nil
}

// lockAtHome takes the table locks of the client's statement on the home shard, by a Bind. The first Bind may have gone
// to a guessed shard, or an earlier attempt may have ended its transaction. Without those locks:
//
//  1. A migration locks the table on all shards.
//  2. The query closes the barrier, and its part waits for that lock.
//  3. The migration's commit waits for the barrier.
func (s *scattered) lockAtHome() error {
	if !s.lacksHomeLocks {
		return nil
	}
	r := request(string(s.statement.SQL), s.arguments, nil)
	r.Paused = true
	c, err := s.home.Send(r)
	if err == nil {
		c.source.Close()
	}
	return err
}

// fetchStamps renews the quiet stamps of the sessions' shards. It returns errOverlapped if a commit is under way. It
// sends no Sync, which would end an implicit transaction.
func (s *scattered) fetchStamps(readers []Session) error {
	answers := make([]*Cursor, len(readers))
	for i, session := range readers {
		known := s.quietStamps.arguments[session.Shard()]
		if known == nil {
			known = noStamp
		}
		answers[i] = session.Open(stampStatement, known)
		session.Flush()
	}
	wereKnown := !slices.ContainsFunc(readers, func(r Session) bool { return s.quietStamps.lacks(r.Shard()) })
	if err := s.awaitAnswers(answers); err != nil {
		return err
	}
	s.noteLook(wereKnown && slices.ContainsFunc(answers, stampDiffers))
	if !s.quietStamps.take(answers) {
		return errOverlapped
	}
	return nil
}

func (s *scattered) awaitAnswers(answers []*Cursor) error {
	if err := s.awaitHome(func() bool { return true }); err != nil {
		return err
	}
	return s.Sessions.Wait(func() bool { return !slices.ContainsFunc(answers, func(c *Cursor) bool { return !c.done }) })
}

// noteLook takes the outcome of an attempt's first look at the stamps. That of a repetition predicts nothing, since it
// follows the last look so soon.
func (s *scattered) noteLook(changed bool) {
	if s.isRepeated {
		return
	}
	s.quietStamps.lookedAt = s.Now()
	if changed {
		s.quietStamps.changes++
	} else {
		s.quietStamps.changes = 0
	}
}

// afterSnapshot returns Request.Bound for the query that takes a session's snapshot.
func (s *scattered) afterSnapshot(session Session) func() {
	switch {
	case s.barrier != nil:
		return func() {
			s.barrier.Open(session)
			s.barrier.Bound(session)
		}
	case s.comparesStamps():
		return func() { s.compareStamp(session) }
	}
	return nil
}

func (s *scattered) compareStamp(session Session) {
	s.compared = append(s.compared, session.Open(stampStatement, s.quiet[session]))
	if s.doubtful {
		session.Flush()
	}
}

// confirmSnapshots waits for the comparisons that have been sent. It returns errOverlapped if a stamp differs.
func (s *scattered) confirmSnapshots() error {
	if len(s.compared) == 0 {
		return nil
	}
	if err := s.awaitAnswers(s.compared); err != nil {
		return err
	}
	differ := slices.ContainsFunc(s.compared, stampDiffers)
	if s.snapshots == byKnownStamps {
		s.noteLook(differ)
	}
	if differ {
		return errOverlapped
	}
	return nil
}

// mustRepeatForStamps reports whether err, which has ended the attempt, may come of snapshots that do not agree. A part
// may have failed on a row that the client knows to be replaced. A timeout or a cancel is the client's in any case.
func (s *scattered) mustRepeatForStamps(err error) bool {
	if errors.Is(err, errOverlapped) {
		return true
	}
	state := sqlerr.StateOf(err)
	isOfRows := strings.HasPrefix(state, "2") || strings.HasPrefix(state, "P0")
	return isOfRows && s.described.described && slices.ContainsFunc(s.compared, stampDiffers)
}

// undoForStamps takes the sessions back to before an attempt that has ended with err, for the sake of the next method.
func (s *scattered) undoForStamps(err error) error {
	s.quietStamps.take(s.compared)
	if s.text == &s.statement.Scanned {
		s.Execution.kept = s.plans.find(s.statement, s.planSource())
	}
	if s.saved != nil {
		return s.undo()
	}
	s.lacksHomeLocks = s.lacksHomeLocks || !s.Sessions.HasBlock()
	if failed := s.abandon(); (failed != nil || !errors.Is(err, errOverlapped)) && s.Sessions.HasBlock() {
		return sqlerr.Conflict(s.home.Shard(), "%v", errOverlapped) // only the whole batch can be repeated
	}
	return s.Task.Interrupted()
}

func (x *Execution) endBarrier() {
	if x.barrier != nil {
		x.barrier.End()
		x.barrier = nil
	}
}
