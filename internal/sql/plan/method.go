package plan

import (
	"slices"

	"ringside/internal/pgcatalog"
	"ringside/internal/sql/bind"
)

// Method says how a statement can be run if no single shard will do.
type Method uint8

// The methods of running a statement on several shards.
const (
	NoMethod  Method = iota // it is refused
	Scatter                 // a query or a write, by a plan of package scatter
	Insert                  // INSERT into a sharded table, split by the keys of its rows
	Copy                    // COPY from or to the client
	Lock                    // LOCK, on each shard
	Cursor                  // DECLARE, on the home shard over the rows of a scatter
	Reference               // it writes a reference table, on the home shard and then on the others
)

// String describes the method, as EXPLAIN (ROUTE) shows it.
func (m Method) String() string {
	return [...]string{
		"refused", "scattered and merged", "split by the keys of its rows", "copied to or from each shard",
		"locked on each shard", "gathered into a cursor on the home shard", "written on each shard that has the reference table",
	}[m]
}

// chooseMethod completes a plan whose target is decided.
func (p *planner) chooseMethod(s *Statement) {
	var written []bind.Relation
	for _, name := range s.names.Written {
		if r, known := p.schema.Lookup(p.path, name.Schema, name.Name); known {
			written = append(written, r)
		}
	}
	if slices.ContainsFunc(written, func(r bind.Relation) bool { return r.Copied }) {
		p.method = Reference
	}
	switch {
	case p.method == Reference && p.sharded:
		p.target, p.Verdict = AllRows, referenceFromSharded
	case p.method == Reference:
	case !p.sharded, p.hides, s.Effects.Has(bind.UsesCursor):
	case s.Effects.Has(bind.SessionState) && s.method != Cursor && s.temporary == "":
	case s.method == Insert && (len(written) == 0 || written[0].Placement != bind.PlacedSharded),
		s.method == Insert && slices.ContainsFunc(s.rowCalls, p.returnsSet):
		p.method = Scatter
	default:
		p.method = s.method
	}
}

func (p *planner) returnsSet(name bind.Name) bool {
	f, _ := p.schema.Function(p.path, name.Schema, name.Name)
	return slices.ContainsFunc(f.Overloads, func(f *pgcatalog.Function) bool { return f.ReturnsSet })
}

// IsLock reports whether the statement is a LOCK.
func (s *Statement) IsLock() bool { return s.method == Lock }
