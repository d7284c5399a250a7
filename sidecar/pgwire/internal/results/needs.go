package results

import (
	"bytes"
	"slices"

	"ringside/internal/enrolment"
	"ringside/internal/resultcache"
	"ringside/internal/sql/bind"
	sqlplan "ringside/internal/sql/plan"
	"ringside/internal/tabletoken"
)

// maxValueTokens is the most tokens of values that one lookup may depend on.
const maxValueTokens = 4 * bind.MaxValues

// needs works out the tokens on which one execution of a statement depends. It reuses its memory, so it allocates
// nothing once it is warm.
type needs struct {
	// tokens lists all tokens, the cache entries whose invalidation makes the result stale: the one that DDL
	// invalidates, those of the statement's tables, and those of single column values.
	tokens []*resultcache.Token
	// values lists the distinct tokens of the column values to which the statement is restricted. Each is a cache entry
	// that a write of a row with that value invalidates. The tokens of earlier executions stay beyond its length, for
	// reuse.
	values []*resultcache.Token
	// narrowed names the columns, as schema.table.column, that restrict the statement so that only writes of rows with
	// the same values invalidate its result.
	narrowed []string
	// version is a number that goes into the result's cache key. It changes with the definitions that the statement
	// uses, and with the triggers that invalidate the result.
	version int64
	// tables has an entry for each table that the statement reads, for counting hits and misses.
	tables []tableUse
	// reads has an entry for each mention of a table in the statement, for counting which columns restrict reads.
	reads []countedRead

	// reader extracts from the statement's literals and parameters the values to which it restricts a column.
	reader bind.KeyReader
	// params holds the values, formats and types of the statement's bound parameters, from which n.reader extracts
	// column values. It is set only while find runs.
	params bind.Params
	// keys is a reused buffer for the values to which one condition of the statement restricts a column.
	keys []bind.Key
}

// tableUse records how a statement depends on one of the tables that it reads.
type tableUse struct {
	// usage counts the table's hits and misses.
	usage *tabletoken.Counter
	// wide is true if any write of the table invalidates the result, and false if only writes of certain column values
	// do.
	wide bool
}

// countedRead is one mention of a table in a statement, as tabletoken.Reads counts it.
type countedRead struct {
	// usage counts the mentioned table's hits and misses, and how often its reads are restricted by each column.
	usage *tabletoken.Counter
	// restrictedBy names all columns that the statement's conditions restrict, for this mention of the table, to a few
	// values. It is empty if there are none. It is also empty if the table's results are already invalidated by the
	// values of such a column, but the statement's values are too many or cannot be parsed.
	restrictedBy enrolment.Columns
}

// find fills n with the tokens on which the request's result depends, the cache entries by which writes and DDL
// invalidate it. It returns why the statement cannot be cached with the tokens that its tables have, or "". utf8 is
// true if the client's encoding is UTF-8.
func (n *needs) find(p plan, q Request, utf8 bool) (bypass string) {
	st := q.Statement
	n.params = bind.Params{}
	if q.Binding != nil {
		n.params = q.Binding.Params
		n.params.Types = st.ParameterTypes()
	}
	sameSettings := st.RunsUnder == "" // Otherwise the statement's literals may be in another encoding.
	n.reader.Reset(&st.Scanned, &n.params, utf8 && sameSettings)
	n.findDefinitions(p.snapshot, p.verdict.Version)

	for _, d := range st.Plan.Dependencies(p.verdict, p.profile.session.Path) {
		t := &p.snapshot.tables[d.Table]
		narrowed := n.narrow(t, d.Mentions)
		n.tables = append(n.tables, tableUse{t.usage, !narrowed})
		switch {
		case narrowed:
			n.tokens = append(n.tokens, &t.bulk)
		case t.ownTokenRefusal != "":
			bypass = t.ownTokenRefusal
		default:
			n.tokens = append(n.tokens, &t.own)
			n.version += t.ownVersion
		}
	}
	n.tokens = append(n.tokens, n.values...)
	n.reader.Reset(nil, nil, false) // Drop the references: the statement and its parameters may be large.
	n.params = bind.Params{}
	return bypass
}

// findDefinitions resets n for an answer that depends on no rows, and so only on the catalog token of s, the cache
// entry that DDL invalidates. version is that of the definitions which the answer uses.
func (n *needs) findDefinitions(s *snapshot, version int64) {
	n.version = version
	n.tokens = append(n.tokens[:0], &s.catalog)
	n.values = n.values[:0]
	n.narrowed = n.narrowed[:0]
	n.tables = n.tables[:0]
	n.reads = n.reads[:0]
}

// narrow tries to make the result depend only on writes of the column values to which the statement restricts t,
// instead of on all writes of t, and reports whether it has. It adds to n.values the cache entries that writes of those
// values invalidate, and their columns to n.narrowed, but only if it can do so for every mention of the table in the
// statement. In either case it records the mentions in n.reads.
func (n *needs) narrow(t *table, mentions []sqlplan.ConfinedMention) bool {
	if len(mentions) == 0 {
		n.reads = append(n.reads, countedRead{t.usage, ""})
		return false
	}
	values := len(n.values)
	columns := len(n.narrowed)
	all := true
	for i := range mentions {
		read := countedRead{t.usage, mentions[i].Columns}
		keyed, narrowed := n.narrowMention(t, mentions[i].By)
		if keyed && !narrowed {
			read.restrictedBy = "" // The keyed column does not help: its values are too many or not understood.
		}
		n.reads = append(n.reads, read)
		all = all && narrowed
	}
	if !all {
		n.values = n.values[:values]
		n.narrowed = n.narrowed[:columns]
	}
	return all
}

// narrowMention makes one mention of t in the statement depend only on writes of the values that the conditions in by
// allow. It adds to n.values the cache entries that such writes invalidate. Of the columns whose values are invalidated
// one by one (t.keyed), it uses the first whose values it can parse and that are not too many. keyed is true if some
// condition is on one of those columns, and narrowed is true if one was used.
func (n *needs) narrowMention(t *table, by []bind.Confinement) (keyed, narrowed bool) {
	for _, column := range t.keyed {
		at := slices.IndexFunc(by, func(c bind.Confinement) bool { return c.Column == column.name })
		if at < 0 {
			continue
		}
		keyed = true
		n.keys, narrowed = n.reader.Values(n.keys, &by[at])
		if !narrowed || len(n.values)+len(n.keys) > maxValueTokens {
			continue
		}
		for _, key := range n.keys {
			n.addValue(t, column.id, key.Text)
		}
		if !slices.Contains(n.narrowed, column.qualified) {
			n.narrowed = append(n.narrowed, column.qualified)
		}
		return true, true
	}
	return keyed, false
}

// addValue makes the result depend on writes of t's rows that have value in column. It adds the token, the cache entry
// that such writes invalidate, to n.values unless it is there already.
func (n *needs) addValue(t *table, column tabletoken.Column, value []byte) {
	known := len(n.values)
	n.values = slices.Grow(n.values, 1)[:known+1]
	if n.values[known] == nil {
		n.values[known] = &resultcache.Token{}
	}
	token := n.values[known]
	token.Key = column.Key(token.Key.Text, value)
	token.Table = t.own.Table
	same := func(other *resultcache.Token) bool { return bytes.Equal(other.Key.Text, token.Key.Text) }
	if slices.ContainsFunc(n.values[:known], same) {
		n.values = n.values[:known]
	}
}

// size estimates the bytes that n.keys keeps allocated, which are many after a statement with a long array.
func (n *needs) size() int {
	const perKey = 48
	return perKey * cap(n.keys)
}

// count adds the lookup to its tables' counters of hits and misses, which decide when a table's caching is paused, and
// by which columns' values its results are invalidated. hits is 0 unless the lookup has hit, and is then 1, or more for
// a slow statement. repeats is true if the statement is run again with the same values. Only then are the columns in
// its conditions counted, since otherwise invalidating by their values could give it no hit.
func (n *needs) count(hits uint64, repeats bool) {
	if repeats {
		for _, read := range n.reads {
			read.usage.Read(read.restrictedBy)
		}
	}
	for _, t := range n.tables {
		if hits == 0 {
			t.usage.Misses.Add(1)
			continue
		}
		t.usage.Hits.Add(hits)
		if t.wide {
			t.usage.WideHits.Add(hits)
		}
	}
}

// maxLists is the most strings that a joinedLists keeps. It starts afresh when it is full.
const maxLists = 1024

// joinedLists joins names with commas, and keeps each joined string so that only a new list allocates.
type joinedLists struct {
	// known maps each comma-separated list that join has returned to itself, so that join can return the same string
	// again without allocating.
	known map[string]string
	// text is the buffer in which join builds a list.
	text []byte
}

// join returns the names separated by ", ", or "" if there are none.
func (l *joinedLists) join(names []string) string {
	if len(names) == 0 {
		return ""
	}
	l.text = append(l.text[:0], names[0]...)
	for _, name := range names[1:] {
		l.text = append(append(l.text, ", "...), name...)
	}
	if list, known := l.known[string(l.text)]; known {
		return list
	}
	if l.known == nil || len(l.known) == maxLists {
		l.known = map[string]string{}
	}
	list := string(l.text)
	l.known[list] = list
	return list
}
