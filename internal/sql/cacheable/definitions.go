package cacheable

import (
	"slices"

	"ringside/internal/sql/syntax"
)

// Definitions are the objects on one shard that a verdict rests on. They are the arguments of pgcatalog.ChecksumSQL.
type Definitions struct {
	Names      []string // of the relations, quoted, and qualified only where the statement does so
	UnderViews []uint32 // the OIDs of the further relations that it reads through views
	Functions  []string // the names by which it may call a function
	Checksum   int64    // what the shard answers while all of them are as the Schema has them
}

// Definitions returns those of a cacheable statement on a shard. Shard 0 is the home shard, and the others follow in
// the order of NewSchema.
func (s *Select) Definitions(schema *Schema, session *Session, shard int) Definitions {
	j := judge{Select: s, schema: schema, session: session}
	j.resolve()
	there := &schema.checksums[shard]
	d := Definitions{Functions: slices.Concat(s.functions, s.fields), Checksum: there.operators}
	for _, n := range s.relations {
		d.Names = append(d.Names, n.quoted())
	}
	for i, r := range j.reached {
		known := there.relations[name{r.Schema, r.Name}]
		d.Checksum += known.checksum
		if i >= len(j.named) {
			d.UnderViews = append(d.UnderViews, known.oid)
		}
	}
	slices.Sort(d.Functions)
	d.Functions = slices.Compact(d.Functions)
	for _, function := range d.Functions {
		d.Checksum += there.functions[function]
	}
	return d
}

func (n name) quoted() string {
	if n.schema == "" {
		return syntax.Quote(n.name)
	}
	return syntax.Quote(n.schema, n.name)
}

// checksums are those of one shard's objects, by name.
type checksums struct {
	relations map[name]relationChecksum
	functions map[string]int64
	operators int64
}

type relationChecksum struct {
	oid      uint32
	checksum int64
}

func checksumsOf(c *Catalog) checksums {
	relations := make(map[name]relationChecksum, len(c.Relations))
	for _, r := range c.Relations {
		relations[name{r.Schema, r.Name}] = relationChecksum{r.OID, r.Checksum}
	}
	return checksums{relations, c.FunctionChecksums, c.OperatorChecksum}
}
