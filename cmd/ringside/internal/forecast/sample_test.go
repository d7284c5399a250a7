package forecast

import (
	"strings"
	"testing"
	"time"

	"ringside/internal/each"
	"ringside/internal/pgcatalog"
	"ringside/internal/sql/bind"
)

const life = 10 * time.Minute

// The OIDs of the tables of blog.
const users, posts, comments, audit, secrets = 20001, 20002, 20003, 20004, 20005

// blog returns an hour's sample of a database. Deleting a post deletes its comments, and a trigger on users writes
// audit.
func blog(entries ...Entry) *Sample {
	s := &Sample{
		Database: "blog", Role: "app", Seconds: 3600, Entries: entries, Path: []string{"public"},
		Sizes: map[uint32]Size{},
	}
	s.Catalog.Results = &pgcatalog.ResultFacts{UTF8: true, Relations: map[uint32]pgcatalog.ResultRelation{}}
	add := func(r pgcatalog.Relation, rows float64, distinct map[string]float64) {
		r.Schema, r.Kind = "public", "r"
		for name := range distinct {
			column := pgcatalog.Column{Name: name, Type: bind.OIDInt8}
			if strings.HasSuffix(name, "_at") {
				column.Type = oidTimestamptz
			}
			r.Columns = append(r.Columns, column)
		}
		s.Catalog.Relations = append(s.Catalog.Relations, r)
		s.Catalog.Results.Relations[r.OID] = pgcatalog.ResultRelation{}
		s.Sizes[r.OID] = Size{Rows: rows, Distinct: distinct}
	}
	trigger := pgcatalog.Code{Kind: "trigger", Events: pgcatalog.OnDelete, Function: 30001}
	cascade := pgcatalog.Action{Table: comments, After: pgcatalog.OnDelete, Causes: pgcatalog.OnDelete}
	add(pgcatalog.Relation{OID: users, Name: "users", Code: []pgcatalog.Code{trigger}}, 500,
		map[string]float64{"id": 500, "seen_at": 500})
	add(pgcatalog.Relation{OID: posts, Name: "posts", Actions: []pgcatalog.Action{cascade}}, 20_000,
		map[string]float64{"id": 20_000, "author": 500, "state": 3, "made_at": 20_000})
	add(pgcatalog.Relation{OID: comments, Name: "comments"}, 1e8, map[string]float64{"id": 1e8, "post": 20_000})
	add(pgcatalog.Relation{OID: audit, Name: "audit"}, 1e6, map[string]float64{"id": 1e6})
	add(pgcatalog.Relation{OID: secrets, Name: "secrets", RowSecurity: true}, 10, map[string]float64{"id": 10})
	s.Catalog.Functions = []pgcatalog.Function{
		{OID: 1, Name: "count", Volatility: "i"}, {OID: 2, Name: "now", Volatility: "s"},
		{OID: 3, Name: "set_config", Volatility: "v"}, {OID: 4, Name: "unnest", Volatility: "i"},
		{OID: 30001, Name: "log", Volatility: "v", Source: "begin insert into audit values (1); return old; end"},
		{OID: 30002, Name: "ban", Volatility: "v", Source: "delete from users where id = $1; select ban($1)"},
	}
	return s
}

// quick returns the entry of a statement that takes 0.1 ms for one row.
func quick(calls float64, text string) Entry {
	return Entry{Text: text, Calls: calls, Rows: calls, ExecTime: calls / 10}
}

// estimate fails unless there is one.
func estimate(t *testing.T, s *Sample) *Report {
	t.Helper()
	r := Of(s, life)
	if r.Estimate == nil {
		t.Fatalf("there is no forecast: %s", r.Cause)
	}
	return r
}

// statementWith returns the statement whose text has a part.
func statementWith(t *testing.T, r *Report, part string) Statement {
	t.Helper()
	st, found := each.Find(r.Statements, func(st Statement) bool { return strings.Contains(st.Text, part) })
	if !found {
		t.Fatalf("no statement has %q: %+v", part, r.Statements)
	}
	return st
}
