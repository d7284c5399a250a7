package exec

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/wire"
	"ringside/sidecar/topology"
)

// A fake is a transaction on the shards s1 and s2, and its client. Its shards hold every answer back until an operator
// waits, which makes one round trip. The embedded interfaces are nil: an operator that uses more than this panics.
type fake struct {
	Sessions
	Client
	topology *topology.Topology
	schema   *bind.Schema
	shards   map[string]*fakeSession
	out      wire.Output

	owed   []func()
	rounds int
	began  bool
	got    []string // the client's rows
}

// A fakeSession has a table of int8 columns, and answers any request with all of it.
type fakeSession struct {
	Session
	f       *fake
	name    string
	columns int // of a part
	rows    [][]int64
	sent    []*wire.Statement
}

func newFake(t *testing.T, schema *bind.Schema) *fake {
	f := &fake{topology: shardMap(t, "b"), schema: schema, shards: map[string]*fakeSession{}}
	for _, name := range []string{"s1", "s2"} {
		f.shards[name] = &fakeSession{f: f, name: name}
	}
	f.out.Reset(f, new(uint64))
	return f
}

func (f *fake) roundTrip() {
	if len(f.owed) > 0 {
		f.rounds++
	}
	for _, answer := range f.owed {
		answer()
	}
	f.owed = nil
}

func (f *fake) Wait(ready func() bool) error {
	if !ready() {
		if f.roundTrip(); !ready() {
			return errors.New("the operator waits for what it has not asked for")
		}
	}
	return nil
}

func (f *fake) WaitFor(_ Session, ready func() bool) error { return f.Wait(ready) }
func (f *fake) Settle(...Session) error                    { return f.SettleAll() }
func (f *fake) Resume() error                              { return f.SettleAll() }
func (f *fake) SettleAll() error                           { f.roundTrip(); return nil }

func (f *fake) ReadsConsistently() bool            { return false }
func (f *fake) Usable() error                      { return nil }
func (f *fake) MustResume(Session) bool            { return false }
func (f *fake) Begin()                             { f.began = true }
func (f *fake) Repeatable() bool                   { return true }
func (f *fake) RenewSchema(*bind.Schema) bool      { return false }
func (f *fake) Join(shard string) (Session, error) { return f.shards[shard], nil }

func (f *fake) Layout() (*topology.Topology, *bind.Schema, error) { return f.topology, f.schema, nil }

func (f *fake) Enlist(_ bind.Effects, shards ...string) (sessions []Session, _ error) {
	for _, name := range shards {
		sessions = append(sessions, f.shards[name])
	}
	return sessions, nil
}

func (f *fake) Output() *wire.Output { return &f.out }
func (f *fake) AwaitRoom() error     { return nil }

func (f *fake) Write(p []byte) {
	for ; len(p) > 0; p = p[wire.Size(p):] {
		if m := wire.Message(p[:wire.Size(p)]); m.Kind() == wire.DataRow {
			f.got = append(f.got, string(bytes.Join(m.Values(nil), []byte("|"))))
		}
	}
}

func (s *fakeSession) Shard() string    { return s.name }
func (s *fakeSession) Submit()          {}
func (s *fakeSession) Flush()           {}
func (s *fakeSession) OwesClient() bool { return false }

func (s *fakeSession) Describe(*wire.Statement) *Cursor { return s.describe(s.columns) }

func (s *fakeSession) describe(columns int) *Cursor {
	c := NewCursor(s.name, noSource{}, 0)
	fields := slices.Repeat([]pgproto3.FieldDescription{{Name: []byte("n"), DataTypeOID: wire.OIDInt8}}, columns)
	s.f.owed = append(s.f.owed, func() { c.Take(wire.AppendMessage(nil, &pgproto3.RowDescription{Fields: fields})) })
	return c
}

func (s *fakeSession) Send(r Request) (*Cursor, error) {
	s.sent = append(s.sent, r.Statement)
	var b wire.Binding
	b.DecodeArguments(r.Arguments)
	c, formats := s.describe(s.columns), wire.EachFormat(b.ResultFormats, s.columns)
	s.f.owed = append(s.f.owed, func() {
		for _, row := range s.rows {
			values := make([][]byte, len(row))
			for i, n := range row {
				if values[i] = wire.Int8(n); formats[i] == wire.TextFormat {
					values[i] = strconv.AppendInt(nil, n, 10)
				}
			}
			c.Take(wire.AppendRow(nil, values))
		}
		c.Take(wire.AppendTextMessage(nil, wire.CommandComplete, "SELECT "+strconv.Itoa(len(s.rows))))
	})
	return c, nil
}

// noSource is the source of a cursor that gets its whole answer at once.
type noSource struct{ Source }

func (noSource) Resume()       {}
func (noSource) Close()        {}
func (noSource) Running() bool { return false }

// inlineTask never waits.
type inlineTask struct{ Task }

func (inlineTask) Wake()                                 {}
func (inlineTask) Interrupted() error                    { return nil }
func (inlineTask) WaitAtMost(time.Duration, func() bool) {}
func (inlineTask) Offload(fn func(context.Context))      { fn(context.Background()) }

// Fence finds no shard at rest.
func (*fakeSession) Fence(*topology.Topology) bool { return false }

func (*fakeSession) TakeFence(*topology.Topology) {}
