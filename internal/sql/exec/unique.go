package exec

import (
	"cmp"
	"encoding/json"
	"slices"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/plan/insert"
	"ringside/internal/sql/wire"
	"ringside/internal/unique"
)

// Uniques is what Sessions also implement where constraints hold across shards. It concerns the statement that is
// running, whose rows the transaction checks afterwards.
type Uniques interface {
	// Filled says that all new rows get values of their column's sequence, of which these are some. Without a sequence
	// they get random ones.
	Filled(column string, sequence uint32, values []int64)
	// Locates reports whether Locate may be called, and Inserts whether a new row can still conflict across shards.
	Locates() bool
	Inserts() bool
	// Locate is unique.Scope.Locate.
	Locate(*unique.Proposed) ([][]byte, error)
	// Take follows the last of the statement in a session, so that the check needs no round trip to begin.
	Take(Session)
}

// noUniques is the Uniques of Sessions that are none.
type noUniques struct{}

func (noUniques) Filled(string, uint32, []int64)            {}
func (noUniques) Locates() bool                             { return false }
func (noUniques) Inserts() bool                             { return false }
func (noUniques) Locate(*unique.Proposed) ([][]byte, error) { return nil, nil }
func (noUniques) Take(Session)                              {}

// innerUniques is the Uniques of one of several writes of a statement. What it knows does not hold for the others.
type innerUniques struct{ Uniques }

func (innerUniques) Filled(string, uint32, []int64) {}
func (innerUniques) Take(Session)                   {}

func (x *Execution) uniques() Uniques {
	u, ok := x.Sessions.(Uniques)
	switch {
	case !ok:
		return noUniques{}
	case x.sink != nil:
		return innerUniques{u}
	}
	return u
}

// locate is insert.Input.Locate. The home shard computes the rows, under the client's settings.
func (x *Execution) locate(p insert.Proposal) ([][]byte, error) {
	if !x.uniques().Inserts() {
		return nil, nil
	}
	c, err := x.submit(x.home, x.requestOf(p.Query, []int16{wire.BinaryFormat}))
	if err = cmp.Or(err, x.Sessions.Settle(x.home)); err != nil {
		return nil, err
	}
	proposed := &unique.Proposed{Table: p.Table, Columns: p.Columns, Keys: p.Keys}
	if err := json.Unmarshal(c.pop().Values(nil)[0], proposed); err != nil {
		return nil, err
	}
	return x.uniques().Locate(proposed)
}

// noteRandom tells of the columns that a COPY leaves to a random default.
func (x *Execution) noteRandom(table bind.Relation, given []string) {
	for _, c := range table.Columns {
		if c.Random && !slices.Contains(given, c.Name) {
			x.uniques().Filled(c.Name, 0, nil)
		}
	}
}

// Again has the next Run begin the statement anew. The caller has undone it, and has taken back its output.
func (x *Execution) Again() {
	x.Close()
	x.begun, x.announced, x.kept, x.held, x.holds, x.tag = false, false, nil, nil, 0, ""
	x.spareIDs = nil
}
