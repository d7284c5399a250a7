package exec

import (
	"errors"
	"slices"

	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/plan"
	"ringside/internal/sql/plan/insert"
	"ringside/internal/sql/plan/scatter"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/wire"
)

// This file runs a statement that a plan has made out of the client's. It is routed like one of a client, and has an
// Execution of its own, whose rows go to the one that has started it. The transaction has judged the client's
// statement for code, policies and unique values, which covers all that is made of it.

// maxDepth bounds how often a stage has stages itself: a WITH query may have a subquery that locks rows of a join.
const maxDepth = 6

// inner is what an Execution has for that.
type inner struct {
	sink  func(wire.Message) error // takes the rows in place of the client; nil: the statement is the client's
	depth int
	// stores says that the values which it gathers may end up in a table, so that they must be exact.
	stores bool
	// repeats says that the caller repeats a write which fails for isOutdated. The execution then undoes the write, and
	// returns errRowsChanged.
	repeats bool

	// These are of an INSERT, which may turn out to need stages.
	spareIDs, takenIDs []drawnIDs // that it may use, and that its plan has
	evaluated          bool       // it has run a function that may write
	queried            []Session  // that have each run one of its queries alone
}

type drawnIDs struct {
	insert.Draw
	values []int64
}

// newInner returns an execution for a statement. formats are those of its columns. The caller sets the sink.
func (x *Execution) newInner(sql []byte, a wire.Arguments, formats []int16) (*Execution, error) {
	st, r := &Statement{}, &plan.Route{}
	if err := x.Sessions.Analyze(sql, st); err != nil {
		return nil, err
	}
	st.Scanned, st.Types = st.Scanned.Clone(), a.Types
	params := bind.Params{Types: a.Types, Formats: a.Formats, Values: a.Values}
	if err := st.Plan.Route(x.schema, &x.dialect.Session, &st.Scanned, &params, r); err != nil {
		return nil, err
	}
	p := Placement{Method: r.Method, Keys: r.Keys}
	switch {
	case r.Sharded && r.Method == plan.NoMethod:
		return nil, needsSeveral(r)
	case r.Sharded && r.Method == plan.Reference, r.ParentLock.Table != "":
		p.Method = plan.Scatter
	}
	if _, err := x.Sessions.Join(x.home.Shard()); err != nil {
		return nil, err
	}
	in := New(x.Env, Call{
		Statement: st, Placement: p, Effects: r.Effects, Dialect: x.dialect, Parsing: x.parsing,
		Arguments: a.Encode(formats), Home: x.home, Described: x.home.Describe(&st.Statement), ShardClocks: x.shardClocks,
	})
	in.depth, in.holds, in.spareIDs, in.comments = x.depth+1, x.holds, x.spareIDs, x.comments
	in.stores = x.stores
	return in, nil
}

// runInner runs a statement, gives sink its rows, and returns its tag.
func (x *Execution) runInner(sql []byte, a wire.Arguments, formats []int16, sink func(wire.Message) error) (string, error) {
	in, err := x.newInner(sql, a, formats)
	if err != nil {
		return "", err
	}
	in.sink = sink
	err = in.Run(0)
	if in.effects.Has(bind.Locks) {
		x.Sessions.GotLocks()
	}
	return in.tag, err
}

// runAtHome is the operator for an inner statement that names no sharded table.
func (x *Execution) runAtHome() error {
	if _, err := x.Sessions.Enlist(x.effects, x.home.Shard()); err != nil {
		return err
	}
	tag, err := x.emitAtHome(x.emit)
	x.finish(tag)
	return err
}

// isOutdated reports whether an error is that of ringside.unchanged.
func isOutdated(err error) bool {
	pg, ok := errors.AsType[*pgconn.PgError](err)
	return ok && pg.Code == sqlerr.Serialization && pg.ConstraintName == "ringside_unchanged"
}

// lookUp reads the keys by which the plan narrows its parts.
func (s *scattered) lookUp() (err error) {
	if len(s.prepared.Lookups) == 0 {
		return nil
	}
	if s.fill, s.times, err = s.fillOf(s.prepared.GenericPlan, s.text); err != nil {
		return err
	}
	for _, l := range s.prepared.Lookups {
		var keys []byte
		if !s.unnarrowed {
			if keys, err = s.readKeys(l); err != nil {
				return err
			}
		}
		s.fill.Keys = append(s.fill.Keys, s.times.Add(arrayOfType[l.Type], wire.BinaryFormat, keys))
	}
	return nil
}

// readKeys returns the distinct values of a lookup as an array, or nil if there are too many.
func (s *scattered) readKeys(l scatter.Lookup) ([]byte, error) {
	const maxSize = 1 << 20
	var keys []string
	size := 0
	_, err := s.runInner(l.Keys.Append(nil, &s.fill), s.times, []int16{wire.BinaryFormat}, func(row wire.Message) error {
		if size += len(row); size <= maxSize {
			keys = append(keys, string(row.Values(nil)[0]))
		}
		return nil
	})
	if err != nil || len(keys) > scatter.MaxKeys || size > maxSize {
		return nil, err
	}
	slices.Sort(keys)
	return wire.Array(l.Type, slices.Compact(keys)), nil
}
