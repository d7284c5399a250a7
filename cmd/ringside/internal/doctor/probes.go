package doctor

import (
	"slices"

	"ringside/internal/pgcatalog"
)

// probes knows which unique indexes without the shard key make a new value ask all shards.
type probes struct {
	spared map[indexName]bool
}

// indexName is unique in a database.
type indexName struct{ schema, name string }

// probesOf spares the indexes that hold only within each shard, and those in which the default of a column gives each
// row a value of its own: a random one, or an id that the sidecar draws.
func (f *facts) probesOf(db *database) probes {
	p := probes{spared: map[indexName]bool{}}
	if db.defs.Code == nil {
		return p
	}
	relations := db.defs.Code.Relations
	columns := map[uint32][]pgcatalog.Column{}
	for _, r := range relations {
		columns[r.OID] = r.Columns
	}
	for _, index := range relations {
		neverRepeats := func(c pgcatalog.Column) bool {
			return slices.Contains(index.Distinguishes, c.Name) && (c.Random || c.Sequence != 0 && c.Name == index.Leads)
		}
		perShard := slices.Contains(f.topology.PerShard(), index.Schema+"."+index.Name)
		if index.Unique && (perShard || slices.ContainsFunc(columns[index.Table], neverRepeats)) {
			p.spared[indexName{index.Schema, index.Name}] = true
		}
	}
	return p
}

// indexes returns the quoted names of the indexes that need probes if t is sharded by a column.
func (p probes) indexes(t *table, by string) (names []string) {
	for _, part := range t.Tree() {
		for _, k := range part.Keys {
			if !k.Inherited && !slices.Contains(k.Columns, by) && !p.spared[indexName{part.Schema, k.Name}] {
				names = append(names, k.Quoted)
			}
		}
	}
	return names
}
