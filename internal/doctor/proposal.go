package doctor

import (
	"fmt"
	"maps"
	"slices"

	"ringside/sidecar/topology"
)

// Proposal is a way to spread the tables that keeps their foreign keys.
type Proposal struct {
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
}

// Sharded is a table with its shard column.
type Sharded struct {
	Name string `json:"name"`
	By   string `json:"by"`
}

// layout returns the layout to propose for a database; nil if there is none, or it is too late, since rows are spread.
func (f *facts) layout(db *database) *layout {
	if db.name != f.topology.Home() || !f.topology.HomeOwnsAll() {
		return nil
	}
	return chooseLayout(db.tables(), db.values)
}

// propose words a layout of the home shard's tables.
func (f *facts) propose(db *database, l *layout) *Proposal {
	p := &Proposal{
		Reference: []string{}, Home: []string{}, Blocking: []string{}, Links: []string{}, Unique: []string{},
		Keyspaces: []string{}, Commands: []string{},
	}
	var detach, reference []string
	shard := map[string][]string{} // by column
	for _, t := range db.tables() {
		kind, column, name := topology.HomeTable, "", db.argument(t)
		if record := f.topology.Table(t.Plain()); record != nil {
			kind, column = record.Kind, record.Column
		}
		switch by := l.sharded[t]; {
		case by != "":
			p.Sharded = append(p.Sharded, Sharded{db.defs.Short(t), by})
			p.addLimits(db, t, l)
			if kind != topology.HomeTable && column != by {
				detach = append(detach, name)
			}
			if column != by || !t.HasGuard {
				shard[by] = append(shard[by], name)
			}
		case l.blocking[t]:
			p.Blocking = append(p.Blocking, db.defs.Short(t))
		case l.reference[t]:
			p.Reference = append(p.Reference, db.defs.Short(t))
			if kind == topology.ShardedTable {
				detach = append(detach, name)
			}
			if kind != topology.ReferenceTable {
				reference = append(reference, name)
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

// addLimits adds what holds less than before once t is sharded.
func (p *Proposal) addLimits(db *database, t *table, l *layout) {
	by := l.sharded[t]
	for _, part := range t.Tree() {
		for _, u := range part.Keys {
			if !u.Inherited && !slices.Contains(u.Columns, by) {
				p.Unique = append(p.Unique, u.Quoted)
			}
		}
	}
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
	p.WriteString("\nIF YOU WANT SEVERAL SHARDS, the foreign keys suggest this. Most of your queries should name the key.\n")
	line := func(what string, items []string) {
		if len(items) > 0 {
			p.wrap("- ", "  ", what+": "+abridge(items, shownItems)+".")
		}
	}
	var sharded []string
	for _, t := range x.Sharded {
		sharded = append(sharded, t.Name+" by "+t.By)
	}
	line("Shard together", sharded)
	line("Keep on every shard, as reference tables, if they are seldom written", x.Reference)
	line("These stay home; a query that joins them with sharded tables is faster if they are reference tables", x.Home)
	line("First give these the shard key as a NOT NULL column, or drop their foreign keys to sharded tables", x.Blocking)
	line("First edit these keyspaces: set shard_by if the pattern has the shard key, and remove the others", x.Keyspaces)
	line("These foreign keys are kept, but each row must have its parent's shard key", x.Links)
	line("These unique indexes lack the shard key, so each new value would ask all shards", x.Unique)
	if len(x.Commands) > 0 {
		p.WriteString("Run, once a sidecar is up, and then add shards with ringside shard add --copy-schema:\n")
		p.commands("    ", x.Commands, false)
	}
}
