package scatter

import (
	"fmt"
	"slices"
	"strings"

	"ringside/internal/each"
	"ringside/internal/pgcatalog"
	"ringside/internal/sql/bind"
	"ringside/internal/sql/syntax"
)

// Request is a statement that the server has found valid, and what Build needs to know of its session.
type Request struct {
	Text    *syntax.Scanned
	Schema  *bind.Schema
	Path    []string // the schemas of the search path
	Answers []Answer // to the questions of earlier calls of Build with this Text
	// OnServer says that the result must be that of a query, as for a cursor. The plan then never SumsCounts.
	OnServer bool
	// Whole says that the caller cannot run Stages.
	Whole bool
}

// QuestionKind says what a Question asks for.
type QuestionKind uint8

// The kinds of questions.
const (
	ViewQuestion QuestionKind = iota // the definition of a view, as pg_get_viewdef gives it
	TypeQuestion                     // the type of the only column of a SELECT, which need not be run
)

// Question is what only a server can tell, in the client's session.
type Question struct {
	Kind         QuestionKind
	Schema, Name string // of the view
	// Select may have the client's parameters and literals, and the times. It has no confinement.
	Select Template
	Likely uint32 // the type that a caller without a server may assume
}

func (q Question) equal(other Question) bool {
	return q.Kind == other.Kind && q.Schema == other.Schema && q.Name == other.Name &&
		q.Select.text == other.Select.text && slices.Equal(q.Select.holes, other.Select.holes)
}

// Answer is a Question with what a server has said.
type Answer struct {
	Question
	Definition string // for a ViewQuestion
	Type       uint32 // for a TypeQuestion
}

// GenericPlan tells how to answer from several shards every statement that it Fits. It is immutable, and so safe for
// concurrent use. It holds for the schema and search path of its Request, and while its Answers are true.
type GenericPlan struct {
	// Parts each run on all shards that can have rows, with the client's parameters, which keep their numbers and
	// types. There are none if the statement names a sharded table only in a WITH query that it does not use.
	Parts []Part
	// Final is nil if there is one Part whose rows, merged by Order and cut by Bounds, or whose summed tags or counts
	// are the answer. Otherwise the engine gathers all rows of each Part, and the home shard runs Final with the
	// client's parameters.
	Final *Template
	// FinalReads says that Final may read tables besides the gathered rows.
	FinalReads bool
	// FinalWrites says that Final is a write, whose tag is the answer.
	FinalWrites bool
	// OpeningFinal is nil, or a Final that writes, and opens the barrier of consistent reads before its first row.
	OpeningFinal *Template
	// Lookups run before the Parts, and give Fill.Keys.
	Lookups []Lookup
	// Unique is nil, or says that a shard on which the only Part finds a row has all its rows.
	Unique *UniqueKey
	// Locking says how a Part that locks rows must be fetched.
	Locking Locking
	// LockRows is nil, or a query that locks the rows which a write is going to change. With Stages it is set if
	// the last one fails for a row that has changed since the first.
	LockRows *Template
	// Target is the OID of the table that a Part writes, or whose rows LockRows locks.
	Target uint32
	// NeverWaits says that a Part with LockInOrder skips a locked row, or fails.
	NeverWaits bool
	// SumsCounts says that the Part gives one row of int8 columns on each shard, whose sums are the answer.
	SumsCounts bool
	// Order describes the last columns of the Part, which are hidden sort keys. Each shard sorts its rows by them.
	Order []SortKey
	// BoundsSQL is a SELECT of the limit and the offset as int8, either of which may be NULL. It is nil if there are
	// none, or if Final has them. The Part limits itself to their sum.
	BoundsSQL *Template

	// Stages and Creates take the place of all the above.
	Stages  []Stage
	Creates *Creation
	// Parents are set if the only Stage is a query for the home shard, whose last columns are their primary keys.
	Parents []Parent
	// WritesView says that a Stage writes a table in place of a view, so the client's right to the view is unchecked.
	WritesView bool
	// Recounts is nil, or an index in Fill.Parts. If the last Stage has fewer rows than that Part, a row has changed
	// before it was locked. The engine then discards the answer, and runs all Stages again.
	Recounts *int

	Tables  []string // schema.name of the tables and views that it reads or writes, sorted
	Answers []Answer // that it rests on
	Views   bool     // a view was replaced by its definition
	// Relations are those of Tables whose columns it has taken from the schema.
	Relations []*pgcatalog.Relation
	// UserFunctions says that it calls functions of users, and so rests on what the schema has of them.
	UserFunctions bool
	// Writes says that it is an UPDATE, a DELETE or a MERGE.
	Writes bool
	// ChangesOneRow says that it is an UPDATE or a DELETE that a unique key limits to one row.
	ChangesOneRow bool
	// SkipsSelectPolicies says that a Fill.Confine which tests each key would add policies for SELECT to the write.
	SkipsSelectPolicies bool
	// Changed are the sharded tables whose rows it may change or lock, as sorted schema.name of their roots.
	Changed []string
	// Rekey is nil unless it is an UPDATE that may give a row another shard key.
	Rekey *Rekey
	// SplitsSource says that Fill.Confine is also applied to values of no table, so it must test each key.
	SplitsSource bool
	// Volatile says that it writes or locks rows, or may call a function that writes or changes the session.
	Volatile bool
	// UsesNow and UsesStatementTime say which of the times a Fill needs.
	UsesNow, UsesStatementTime bool

	limit, offset bound
	pattern       pattern
}

// Part is a statement for the shards. A SELECT has at least one column.
type Part struct {
	SQL   Template
	proof *bind.Proof // nil unless it is confined to given shard keys
}

// Keys returns the shard keys to which the Part is confined, in the memory of keys, or false if it is not. Only their
// shards need to run it; if there are no keys, any one shard does. The caller has Reset r for this execution.
func (p *Part) Keys(r *bind.KeyReader, keys []bind.Key) ([]bind.Key, bool) {
	if p.proof == nil {
		return keys[:0], false
	}
	keys, failure := r.Keys(keys, p.proof)
	return keys, failure.Reason == ""
}

// SortKey is the direction of a column by which rows are merged. Its type and collation give the order.
type SortKey struct{ Descending, NullsFirst bool }

func (k SortKey) String() string {
	direction, nulls := "asc", "last"
	if k.Descending {
		direction = "desc"
	}
	if k.NullsFirst {
		nulls = "first"
	}
	return direction + " nulls " + nulls
}

// Staged reports whether the plan has stages, and so no Parts.
func (p *GenericPlan) Staged() bool { return len(p.Stages) > 0 || p.Creates != nil }

// Fits reports whether the plan is the one that Build would return for a text. Its templates then also have the same
// column types for both texts. Fits allocates nothing for plain numbers and strings.
func (p *GenericPlan) Fits(text *syntax.Scanned) bool { return p.pattern.fits(text) }

// Size returns an estimate of the plan's memory, in bytes.
func (p *GenericPlan) Size() int {
	const overhead, perName = 512, 64
	size := overhead + p.Final.size() + p.BoundsSQL.size() + p.pattern.size() + perName*len(p.Tables)
	for i := range p.Parts {
		size += p.Parts[i].SQL.size() + p.Parts[i].proof.Size()
	}
	for i := range p.Lookups {
		size += p.Lookups[i].Keys.size()
	}
	for i := range p.Answers {
		size += perName + len(p.Answers[i].Definition) + p.Answers[i].Select.size()
	}
	return size + p.Rekey.size() + p.LockRows.size() + p.OpeningFinal.size() + p.Unique.size()
}

// String describes the plan in several lines, of which none is indented. Holes are in braces.
func (p *GenericPlan) String() string {
	lines := []string{"tables: " + strings.Join(p.Tables, ", ")}
	add := func(format string, args ...any) { lines = append(lines, fmt.Sprintf(format, args...)) }
	for _, a := range p.Answers {
		if a.Kind == ViewQuestion {
			add("assumes: the definition of %s.%s", a.Schema, a.Name)
		} else {
			add("assumes: the type %d of %s", a.Type, a.Select)
		}
	}
	for i, l := range p.Lookups {
		add("keys %d: %s", i+1, l.Keys)
	}
	lines = append(lines, p.describeStages()...)
	for i, part := range p.Parts {
		where := "each shard"
		if part.proof != nil {
			where = "the shards of its keys"
		}
		add("part %d on %s: %s", i+1, where, part.SQL)
	}
	if k := p.Unique; k != nil {
		add("all rows are on the shard of one row of %s", k)
		if k.Children != nil && k.Children.NoneSQL != nil {
			add("there are none if that shard has a row for: %s", k.Children.NoneSQL)
		}
	}
	if len(p.Order) > 0 {
		keys := each.Map(p.Order, SortKey.String)
		add("merge by the last columns: %s", strings.Join(keys, ", "))
	}
	switch {
	case p.SumsCounts:
		add("add the counts")
	case p.Final != nil:
		add("final on the home shard: %s", p.Final)
	case p.limit.kind == computedBound || p.offset.kind == computedBound:
		add("limit and offset from the home shard: %s", p.BoundsSQL)
	case p.BoundsSQL != nil:
		add("limit %s offset %s", p.limit, p.offset)
	}
	if r := p.Rekey; r != nil && r.Obstacle == "" {
		add("if a row changes its shard, on each shard: %s", r.Select)
		add("then for rows that stay: %s", r.Update)
		add("and for rows that arrive: %s", r.Insert)
	}
	if p.FinalReads {
		add("the final step reads tables")
	}
	if p.Locking != LockAtOnce {
		add("lock %s", p.Locking)
	}
	if p.Volatile {
		add("may write or lock")
	}
	return strings.Join(lines, "\n")
}
