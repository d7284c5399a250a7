package sequences

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/ids"
	"ringside/internal/rig"
	"ringside/internal/sql/bind"
	"ringside/internal/sql/exec"
	"ringside/internal/sql/plan"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/wire"
	"ringside/sidecar/pgwire/internal/scripted"
)

// The sequences of a home table and of a sharded one.
const labels, people = 1, 2

// fixture is a client. It implements IDs, whose values are 101, 102, ...
type fixture struct {
	*scripted.Loop
	t      *testing.T
	shared *Shared
	client Client
	lastID int64
	marked int64
}

// play runs a test as the client's task.
func play(t *testing.T, test func(*fixture)) {
	f := &fixture{Loop: scripted.NewLoop(t), t: t, lastID: 100}
	f.shared = New(f.Runner, f, rig.Limit)
	f.client = f.shared.Client(f.Task())
	f.Do(func() { test(f) })
}

func (f *fixture) Begin(ids.Request) []int64   { return nil }
func (f *fixture) Check(context.Context) error { return nil }

func (f *fixture) Complete(_ context.Context, _ ids.Request, values []int64) ([]int64, error) {
	f.lastID++
	return append(values, f.lastID), nil
}

func (f *fixture) CompleteBy(r ids.Request, _ []int64, draw func(int) ([]int64, error)) ([]int64, error) {
	return draw(r.Count)
}

func (f *fixture) MarkDrawn(_ context.Context, _ uint32, id int64) error {
	f.marked = id
	return nil
}

// session implements Pooled. Its server draws 1, 2, ... from labels.
type session struct {
	Session
	server *scripted.Session
	dirty  bool
}

func (s *session) MarkDirty()     { s.dirty = true }
func (s *session) CollectIfIdle() { s.Collect(func() {}) }

// open returns a session on the home shard. It answers ringside.last_values with failure, unless that is zero.
func (f *fixture) open(failure scripted.Reply) *session {
	var drawn int64
	var defined bool
	s := &session{server: f.Open("s1", func(sql string, _ [][]byte) scripted.Reply {
		switch reads := strings.Contains(sql, "last_values"); {
		case strings.Contains(sql, "nextval"):
			drawn++
			defined = true
			return scripted.Row(wire.Int8(drawn))
		case sql == "discard sequences":
			defined = false
		case reads && failure.Failure != "":
			return failure
		case reads && defined:
			return scripted.Reply{Rows: [][][]byte{{wire.Int4(labels), wire.Int8(drawn)}, {wire.Int4(0), wire.Int8(drawn)}}}
		}
		return scripted.Reply{}
	})}
	s.Session = f.shared.Session(s.server.Backend, "app", s)
	s.server.OnError = func(pg *pgconn.PgError) { s.NoteError(pg.Code) }
	return s
}

func (f *fixture) healthy() *session { return f.open(scripted.Reply{}) }

func (f *fixture) check(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Error(err)
	}
}

func query(draws *bind.Draws) Statement {
	return Statement{Statement: &exec.Statement{Plan: &plan.Statement{Kind: plan.Query}}, Draws: draws, OnHome: true}
}

func (f *fixture) drawLabel(s *session) {
	f.check(f.client.Follow(&s.Session, query(&bind.Draws{Others: []uint32{labels}})))
	f.check(s.Exec("select nextval"))
}

func (f *fixture) drawPerson() {
	f.client.BeginStatement(&bind.Draws{Sharded: []uint32{people}})
	_, err := f.client.AllocateOutside(ids.Request{Sequence: people, Count: 1})
	f.check(err)
}

// want checks what stands for a call in a session.
func (f *fixture) want(s *session, call, want string) {
	f.t.Helper()
	f.check(f.client.Gather(&s.Session))
	if got := string(f.client.ReplaceCalls([]byte("select "+call), false)); got != "select "+want {
		f.t.Errorf("got %s, want select %s", got, want)
	}
}

func TestAClientThatKeepsItsSessionSendsNothing(t *testing.T) {
	play(t, func(f *fixture) {
		s := f.healthy()
		f.drawLabel(s)
		f.want(s, "lastval()", "lastval()")
		if sent := s.server.Received(); len(sent) != 1 || !f.client.AllInSession() || !s.dirty {
			t.Errorf("sent: %v; dirty: %t", sent, s.dirty)
		}
	})
}

func TestValuesFollowTheirClientAndTheLatestCounts(t *testing.T) {
	play(t, func(f *fixture) {
		first, second, third := f.healthy(), f.healthy(), f.healthy()
		f.drawLabel(first)
		f.drawPerson()
		f.want(second, "lastval()", "ringside.lastval('2', 101)") // although the label arrives last
		f.want(second, "currval('s')", "ringside.currval('s', '{1,2}', '{1,101}', true)")
		f.drawLabel(second)
		f.drawLabel(second)
		f.want(third, "lastval()", "ringside.lastval('1', 2)")
		f.client.Discard()
		f.want(third, "lastval()", "lastval()")
	})
}

func TestCodeNeverSeesAnOutdatedValue(t *testing.T) {
	play(t, func(f *fixture) {
		s := f.healthy()
		f.drawLabel(s)
		f.drawPerson()
		if err := f.client.Follow(&s.Session, query(&bind.Draws{Reads: true, Catches: true})); !errors.Is(err, errValueInCode) {
			t.Errorf("code that would hide the lack of a value: got %v", err)
		}
		f.check(f.client.Follow(&s.Session, query(&bind.Draws{Reads: true})))
		f.check(s.Settle())
		if sent := s.server.Received(); sent[len(sent)-1].SQL != "discard sequences" {
			t.Errorf("the session keeps its value: %v", sent)
		}
		if err := f.client.ExplainUndefined(&s.Session, &pgconn.PgError{Routine: "lastval"}); err.Code != sqlerr.NotSupported {
			t.Errorf("got %v", err)
		}
	})
}

func TestAValueThatCannotBeReadIsUnknownAndNotAnOlderOne(t *testing.T) {
	for _, failure := range scripted.Failures() {
		play(t, func(f *fixture) {
			f.drawPerson()
			f.drawLabel(f.open(scripted.Reply{Failure: failure}))
			f.want(f.healthy(), "lastval()", "ringside.lastval('0', null)")
			f.want(f.healthy(), "currval('s')", "ringside.currval('s', '{1,2}', '{null,101}', true)")
		})
	}
}

func TestAUserWhoMayNotReadValuesIsNotAskedAgain(t *testing.T) {
	play(t, func(f *fixture) {
		f.drawLabel(f.open(scripted.Reply{Failure: scripted.Error, Code: sqlerr.NoPrivilege}))
		s := f.healthy()
		f.want(s, "lastval()", "ringside.lastval('0', null)")
		f.drawLabel(s)
		if s.ReadValues() {
			t.Error("the next session is asked")
		}
	})
}

func TestTheIDsOfAFailedBatchAreUnknown(t *testing.T) {
	play(t, func(f *fixture) {
		s := f.healthy()
		f.drawPerson()
		f.client.BeginBatch()
		f.client.FailBatch()
		f.want(s, "lastval()", "ringside.lastval('2', 101)")
		f.drawPerson()
		f.client.FailBatch()
		f.want(s, "lastval()", "ringside.lastval('2', null)")
	})
}

func TestADeferredDrawHidesLastvalUntilItsTransactionEnds(t *testing.T) {
	play(t, func(f *fixture) {
		s := f.healthy()
		f.check(f.client.Follow(&s.Session, query(&bind.Draws{Others: []uint32{labels}, Defers: true, ByCode: true})))
		f.drawPerson()
		f.want(s, "lastval()", "ringside.lastval('2', null)")
		f.client.EndTransaction()
		f.drawPerson()
		f.want(s, "lastval()", "ringside.lastval('2', 102)")
	})
}

func TestAnIDOfTheClientsSessionIsMarkedAsDrawn(t *testing.T) {
	play(t, func(f *fixture) {
		values, err := f.client.AllocateIn(&f.healthy().Session, ids.Request{Sequence: labels, Count: 1}, nil)
		if err != nil || !slices.Equal(values, []int64{1}) || f.marked != 1 {
			t.Errorf("got %v and %v; marked: %d", values, err, f.marked)
		}
	})
}
