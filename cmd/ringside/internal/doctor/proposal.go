package doctor

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"ringside/internal/rehearsal"
	"ringside/sidecar/admin"
	"ringside/sidecar/topology"
)

// Proposal is a way to spread the tables that keeps their foreign keys.
type Proposal struct {
	Placed    []string  `json:"placed"` // are sharded or reference tables already, and stay so
	Sharded   []Sharded `json:"sharded"`
	Reference []string  `json:"reference"`
	Home      []string  `json:"home"`
	// Blocking are tables that refer to sharded ones without having the shard key. No row can move until they have it.
	Blocking []string `json:"blocking"`
	// Keyspaces find rows of the sharded tables by another column. The commands are refused until they are changed.
	Keyspaces []string `json:"keyspaces"`
	// Links are foreign keys that hold only while each row has its parent's shard key.
	Links []string `json:"links"`
	// Unique are the unique indexes that would need a probe of all shards.
	Unique   []string `json:"unique"`
	Commands []string `json:"commands"` // of those that are not carried out yet

	LeftOut []LeftOut `json:"left_out"` // the largest first
	// Unanalyzed are sharded tables that have rows and no statistics.
	Unanalyzed []string         `json:"unanalyzed"`
	Rehearsal  *admin.Rehearsal `json:"rehearsal"`
}

// LeftOut is a table that is not sharded, although it is large or has the shard key.
type LeftOut struct {
	Name string `json:"name"`
	Why  string `json:"why"`
}

// Sharded is a table with its shard column.
type Sharded struct {
	Name string `json:"name"`
	By   string `json:"by"`
}

// propose words a layout of the home shard's tables.
func (f *facts) propose(db *database, l *layout) *Proposal {
	p := &Proposal{
		Reference: []string{}, Home: []string{}, Blocking: []string{}, Links: []string{}, Unique: []string{},
		Keyspaces: []string{}, Commands: []string{}, Sharded: []Sharded{}, Placed: []string{}, Unanalyzed: []string{},
		LeftOut: leftOut(db, l), Rehearsal: l.rehearsal,
	}
	var detach, reference []string
	shard := map[string][]string{} // by column
	probed := f.probesOf(db)
	for _, t := range db.tables() {
		kind, column, name := topology.HomeTable, "", db.argument(t)
		if record := f.topology.Table(t.Plain()); record != nil {
			kind, column = record.Kind, record.Column
		}
		_, placed := l.placed[t]
		switch by := l.sharded[t]; {
		case placed:
			p.Placed = append(p.Placed, db.defs.Short(t))
		case by != "":
			p.Sharded, shard[by] = append(p.Sharded, Sharded{db.defs.Short(t), by}), append(shard[by], name)
			p.Unique = append(p.Unique, probed.indexes(t, by)...)
			p.addLinks(db, t, l)
			if kind != topology.HomeTable && column != by {
				detach = append(detach, name)
			}
			analyzed := func(part *table) bool { return db.values[part.OID] != nil }
			if l.bytes[t] > 0 && !slices.ContainsFunc(t.Tree(), analyzed) {
				p.Unanalyzed = append(p.Unanalyzed, db.defs.Short(t))
			}
		case l.blocking[t]:
			p.Blocking = append(p.Blocking, db.defs.Short(t))
		case l.reference[t]:
			p.Reference, reference = append(p.Reference, db.defs.Short(t)), append(reference, name)
			if kind == topology.ShardedTable {
				detach = append(detach, name)
			}
		case kind == topology.HomeTable:
			p.Home = append(p.Home, db.defs.Short(t))
		}
	}
	for _, ks := range db.keyspaces {
		if t := db.served[ks.Name].table; t != nil && l.shards(t.Root()) && l.sharded[t.Root()] != ks.ShardBy {
			p.Keyspaces = append(p.Keyspaces, ks.Name)
		}
	}
	command := func(verb string, tables []string, flags ...string) {
		if len(tables) > 0 {
			words := slices.Concat([]string{"table", verb}, tables, flags, []string{"--wait"})
			p.Commands = append(p.Commands, f.ask(words...).Commands...)
		}
	}
	command("detach", detach)
	command("reference", reference)
	for _, by := range slices.Sorted(maps.Keys(shard)) {
		command("shard", shard[by], "--by", by)
	}
	return p
}

func leftOut(db *database, l *layout) []LeftOut {
	all := []LeftOut{}
	larger := func(a, b *table) int { return cmp.Compare(l.bytes[b], l.bytes[a]) }
	for _, t := range slices.SortedStableFunc(slices.Values(l.tables), larger) {
		if why := l.whyLeftOut(t); why != "" {
			all = append(all, LeftOut{db.defs.Short(t), why})
		}
	}
	return all
}

// addLinks adds the foreign keys that hold less than before once t is sharded.
func (p *Proposal) addLinks(db *database, t *table, l *layout) {
	by := l.sharded[t]
	for _, k := range foreignKeysOf(t) {
		to := k.To.Root()
		link := fmt.Sprintf("%s (%s) to %s", db.defs.Short(t), quoted(k.From, k.Columns), db.defs.Short(to))
		if l.shards(to) && !k.Joins(by, l.sharded[to]) && !slices.Contains(p.Links, link) {
			p.Links = append(p.Links, link)
		}
	}
}

// argument is a table's name for a command: without its schema if the search path finds it.
func (db *database) argument(t *table) string {
	if db.defs.Short(t) == t.Quoted {
		return t.Plain()
	}
	return t.Name
}

// proposal prints x, which may be nil.
func (p *page) proposal(x *Proposal) {
	if x == nil {
		return
	}
	switch rehearsed := x.Rehearsal != nil && x.Rehearsal.Missing == ""; {
	case len(x.Commands) == 0:
		p.WriteString("\nIF YOU WANT SEVERAL SHARDS, no further table needs to be placed.\n")
	case rehearsed && x.Rehearsal.Relieves:
		p.WriteString("\nIF YOU WANT SEVERAL SHARDS, the foreign keys and the recorded statements suggest this.\n")
	case rehearsed:
		p.WriteString("\nIF YOU WANT SEVERAL SHARDS, the foreign keys suggest this. No key suits the recorded statements.\n")
	default:
		p.WriteString("\nIF YOU WANT SEVERAL SHARDS, the foreign keys suggest this. Most of your queries should name the key.\n")
	}
	line := func(what string, items []string) {
		if len(items) > 0 {
			p.wrap("- ", "  ", what+": "+abridge(items, shownItems)+".")
		}
	}
	var sharded, leftOut []string
	for _, t := range x.LeftOut {
		leftOut = append(leftOut, t.Name+" ("+t.Why+")")
	}
	for _, t := range x.Sharded {
		sharded = append(sharded, t.Name+" by "+t.By)
	}
	line("Placed already", x.Placed)
	line("Shard together", sharded)
	line("Keep on every shard, as reference tables, if they are seldom written", x.Reference)
	line("These stay home; a query that joins them with sharded tables is faster if they are reference tables", x.Home)
	line("Not sharded, though large or with the key", leftOut)
	line("First give these the shard key as a NOT NULL column, or drop their foreign keys to sharded tables", x.Blocking)
	line("First edit these keyspaces: set shard_by if the pattern has the shard key, and remove the others", x.Keyspaces)
	line("These foreign keys are kept, but each row must have its parent's shard key", x.Links)
	line("These unique indexes lack the shard key, so each new value would ask all shards", x.Unique)
	line("These have no statistics, so they were weighed by their size; ANALYZE may change the proposal", x.Unanalyzed)
	if x.Rehearsal != nil {
		p.WriteString(rehearsal.Text(x.Rehearsal))
	}
	if len(x.Commands) > 0 {
		p.WriteString("Run, once a sidecar is up, and then add shards with ringside shard add --copy-schema:\n")
		p.commands("    ", x.Commands, false)
	}
}
