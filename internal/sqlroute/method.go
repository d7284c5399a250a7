package sqlroute

import "slices"

// Method says how a statement can be run if no single shard will do.
type Method uint8

// The methods of running a statement on several shards.
const (
	NoMethod  Method = iota // it is refused
	Scatter                 // SELECT, UPDATE or DELETE, on each shard that can have rows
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
	var written []*relation
	for _, name := range s.written {
		if r := p.schema.relation(p.path, name.schema, name.name); r != nil {
			written = append(written, r)
		}
	}
	triggered := slices.IndexFunc(written, func(r *relation) bool {
		return r.kind == shardedRelation && r.table.triggerUses != ""
	})
	reaching := slices.IndexFunc(written, func(r *relation) bool { return r.triggerUses != "" })
	if slices.ContainsFunc(written, func(r *relation) bool { return r.copied }) {
		p.method = Reference
	}
	switch {
	case reaching >= 0:
		r := written[reaching]
		table := &shardedTable{ShardedTable: ShardedTable{Name: r.triggerUses}}
		p.target, p.verdict = AllRows, triggerOnHome.about(table, r.row.Name)
	case p.method == Reference && p.sharded:
		p.target, p.verdict = AllRows, referenceFromSharded
	case p.method == Reference:
	case triggered >= 0:
		t := written[triggered].table
		p.target, p.verdict = AllRows, throughTrigger.about(t, t.triggerUses)
	case !p.sharded, s.Effects.Has(UsesCursor), s.Effects.Has(SessionState) && s.method != Cursor:
	case s.method == Insert && (len(written) == 0 || written[0].kind != shardedRelation):
	default:
		p.method = s.method
	}
}
