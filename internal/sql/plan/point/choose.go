package point

import (
	"slices"
	"strings"

	"ringside/internal/sql/syntax"
	"ringside/shard/keyspace"
)

// Candidate reports whether a keyspace has opted in, and a statement names its table and exactly its key.
func Candidate(ks *keyspace.Keyspace, p *syntax.Point) bool {
	return ks.SQLCached && ks.Table[strings.IndexByte(ks.Table, '.')+1:] == p.Table && ks.HasColumns(p.Columns)
}

// Choose returns the candidate whose table a statement most likely means, or nil; Describe makes sure. tableOf returns
// a keyspace's table with its schema, or "" if that is not known.
func Choose(
	all []*keyspace.Keyspace, p *syntax.Point, path []string, tableOf func(*keyspace.Keyspace) string,
) (chosen *keyspace.Keyspace) {
	if p.Schema != "" {
		path = []string{p.Schema}
	}
	for _, ks := range all {
		if !Candidate(ks, p) {
			continue
		}
		schema, _, _ := strings.Cut(tableOf(ks), ".")
		if at := slices.Index(path, schema); at >= 0 {
			chosen, path = ks, path[:at]
		}
	}
	return chosen
}
