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

// maxValueTokens bounds the tokens of values in one lookup.
const maxValueTokens = 4 * bind.MaxValues

// needs works out the tokens on which one execution of a statement depends. It allocates nothing once warm.
type needs struct {
	tokens   []*resultcache.Token
	values   []*resultcache.Token // those of values; it keeps the memory of earlier ones beyond its length
	narrowed []string             // the keyed columns that it uses
	version  int64                // of the definitions, and of the triggers behind the tokens
	tables   []tableUse
	reads    []countedRead

	reader bind.KeyReader
	params bind.Params
	keys   []bind.Key
}

// tableUse is a table that the statement reads.
type tableUse struct {
	usage *tabletoken.Counter
	wide  bool // it depends on the table's own token
}

// countedRead is one of tabletoken.Reads.
type countedRead struct {
	usage     *tabletoken.Counter
	confining enrolment.Columns
}

// find returns why the statement cannot be cached with the tokens that its tables have, or "".
func (n *needs) find(p plan, q Request, utf8 bool) (bypass string) {
	st := q.Statement
	n.params = bind.Params{}
	if q.Binding != nil {
		n.params = q.Binding.Params
		n.params.Types = st.ParameterTypes()
	}
	sameSettings := st.RunsUnder == "" // otherwise its literals may be in another encoding
	n.reader.Reset(&st.Scanned, &n.params, utf8 && sameSettings)
	n.findDefinitions(p.snapshot, p.verdict.Version)

	for _, d := range st.Plan.Dependencies(p.verdict, p.profile.session.Path) {
		t := &p.snapshot.tables[d.Table]
		narrowed := n.narrow(t, d.Mentions)
		n.tables = append(n.tables, tableUse{t.usage, !narrowed})
		switch {
		case narrowed:
			n.tokens = append(n.tokens, &t.bulk)
		case t.notWide != "":
			bypass = t.notWide
		default:
			n.tokens = append(n.tokens, &t.own)
			n.version += t.ownVersion
		}
	}
	n.tokens = append(n.tokens, n.values...)
	n.reader.Reset(nil, nil, false) // the statement and its parameters may be large
	n.params = bind.Params{}
	return bypass
}

// findDefinitions is find for an answer that depends on no rows.
func (n *needs) findDefinitions(s *snapshot, version int64) {
	n.version = version
	n.tokens = append(n.tokens[:0], &s.catalog)
	n.values = n.values[:0]
	n.narrowed = n.narrowed[:0]
	n.tables = n.tables[:0]
	n.reads = n.reads[:0]
}

// narrow adds the tokens of values for all mentions of a table, or for none.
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
			read.confining = "" // by its values, which are too many or not understood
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

// narrowMention uses the first keyed column whose values it can read.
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

// size returns about the bytes that a long array has left.
func (n *needs) size() int {
	const perKey = 48
	return perKey * cap(n.keys)
}

// count adds the lookup to what the choice of keyed columns and of pauses goes by. hits is 0 unless it has hit.
// Its columns count only if the statement's values repeat, since otherwise no keyed column could give it a hit.
func (n *needs) count(hits uint64, repeats bool) {
	if repeats {
		for _, read := range n.reads {
			read.usage.Read(read.confining)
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

// maxLists bounds a lists.
const maxLists = 1024

// lists joins names by commas, and allocates only for a new list.
type lists struct {
	known map[string]string
	text  []byte
}

func (l *lists) join(names []string) string {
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
