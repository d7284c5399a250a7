package forecast

import (
	"cmp"
	"regexp"
	"slices"
	"strings"
	"time"

	"ringside/internal/each"
	"ringside/internal/sql/bind"
	"ringside/internal/sql/plan"
	"ringside/internal/sql/syntax"
)

// kind is what the cache can do for a statement.
type kind uint8

const (
	other      kind = iota // it goes to the database
	read                   // its result can be cached
	write                  // it changes tables
	framing                // it begins, ends or sets up a transaction, and can be spared with the reads
	setting                // it changes or shows a session's setting, and the sidecar remembers its answer
	unreadable             // its text is lost or cut off
	irrelevant             // it is a migration, maintenance, or ringside's own, and so no part of the usual load
)

// statement sums up the entries whose texts differ only in comments, values and the lengths of lists.
type statement struct {
	text        string // without values
	calls, rows float64
	cost        float64 // of all calls, in milliseconds
	kind        kind
	refusal     string // why it goes to the database, unless it is a read, framing or a setting

	lookup *lookup  // of a read
	writes []*table // of a write

	begins         bool
	isolation      plan.Isolation // that it names
	level          defaultLevel   // of the roles that have run it
	keepsSession   bool
	callsSetConfig bool
}

// meanTime returns the server's time for one call.
func (st *statement) meanTime() time.Duration {
	return time.Duration(st.cost / st.calls * float64(time.Millisecond))
}

// workload is the statements of a Sample, each with the sidecar's verdict.
type workload struct {
	statements  []*statement // the costliest first
	calls, cost float64      // of those; cost includes connecting
	connecting  float64      // the cost of opening sessions
	seconds     float64

	hiddenCalls, hiddenCost float64
	hasSidecar              bool
}

func newWorkload(sample *Sample) *workload {
	s := newSchema(sample)
	j := judge{s, newWriteFinder(s, sample.Catalog.Functions)}
	hasSidecar := s.relation(bind.Name{Schema: ownSchema, Name: "view"}) != nil
	w := &workload{seconds: max(sample.Seconds, 1), hasSidecar: hasSidecar}

	changes := levelChangesByRole(sample.Entries)
	sessions := sessionsOf(sample, each.Sum(sample.Entries, func(e Entry) float64 { return e.Calls }))
	groups := map[groupKey][]Entry{}
	for _, e := range sample.Entries {
		if e.Hidden {
			w.hiddenCalls += e.Calls
			w.hiddenCost += costOf(e, 1)
		} else if e.Calls > 0 {
			key := groupKeyOf(e, changes[e.Role].defaultLevel(e.Strict, sessions))
			groups[key] = append(groups[key], e)
		}
	}
	for key, entries := range groups {
		if st := j.statement(key, entries); st.kind != irrelevant {
			w.statements = append(w.statements, st)
		}
	}
	slices.SortFunc(w.statements, func(a, b *statement) int {
		return cmp.Or(cmp.Compare(b.cost, a.cost), cmp.Compare(a.text, b.text))
	})
	w.calls = each.Sum(w.statements, func(st *statement) float64 { return st.calls })
	w.connecting = costOfConnecting(sample, w.calls)
	w.cost = w.connecting + each.Sum(w.statements, func(st *statement) float64 { return st.cost })
	return w
}

// callsOf counts the calls of the statements that match.
func (w *workload) callsOf(match func(*statement) bool) float64 {
	return each.Sum(each.Filter(w.statements, match), func(st *statement) float64 { return st.calls })
}

// costOf sums up the time of one kind of statements.
func (w *workload) costOf(k kind) float64 {
	return each.Sum(w.ofKind(k), func(st *statement) float64 { return st.cost })
}

// meanOfReads returns the mean of a rate over the calls of the reads, or 0 if there are none.
func (w *workload) meanOfReads(rate func(*statement) float64) float64 {
	var calls, sum float64
	for _, st := range w.ofKind(read) {
		calls += st.calls
		sum += st.calls * rate(st)
	}
	return sum / max(calls, 1)
}

func (w *workload) ofKind(k kind) []*statement {
	return each.Filter(w.statements, func(st *statement) bool { return st.kind == k })
}

// groupKey is equal for the entries of one statement.
type groupKey struct {
	text  string // normalized; empty if the entry's text is lost, or ends within a string
	level defaultLevel
}

func groupKeyOf(e Entry, level defaultLevel) groupKey {
	text, ok := scanEntry(e)
	if !ok {
		return groupKey{}
	}
	return groupKey{string(text.AppendNormalized(nil)), level}
}

// judge applies the sidecar's rules to statements.
type judge struct {
	schema *schema
	writes *writeFinder
}

func (j judge) statement(key groupKey, entries []Entry) *statement {
	st := &statement{
		text: key.text, level: key.level,
		calls: each.Sum(entries, func(e Entry) float64 { return e.Calls }),
		rows:  each.Sum(entries, func(e Entry) float64 { return e.Rows }),
	}
	commonest := slices.MaxFunc(entries, func(a, b Entry) int { return cmp.Compare(a.Calls, b.Calls) })
	var analysis *plan.Statement
	text, scanned := scanEntry(commonest)
	if scanned {
		analysis = analyze(text)
	}
	relations := 1
	if analysis == nil {
		st.text = "" // a stray quote may have turned values into words
		st.kind, st.refusal = unreadable, "its text is lost, cut off or not understood"
	} else {
		relations = len(analysis.Names().Relations)
		j.classify(st, analysis, text)
	}
	st.cost = each.Sum(entries, func(e Entry) float64 { return costOf(e, relations) })
	if st.kind == write {
		st.cost += st.calls * commitCost
	}
	return st
}

func (j judge) classify(st *statement, analysis *plan.Statement, text *syntax.Scanned) {
	st.begins, st.isolation = analysis.Kind == plan.Begin, analysis.Modes.Isolation
	st.writes = j.writes.tablesOf(analysis.Names())
	switch {
	case analysis.Kind == plan.DDL, isOwn(analysis, st.text):
		st.kind = irrelevant
	case changesRole.MatchString(st.text):
		st.refusal = "it changes the session's role"
	case isSetting(analysis, st.text):
		st.kind = setting
	case isFraming(analysis, st.text):
		st.kind = framing
		st.callsSetConfig = analysis.Calls("set_config")
	case len(st.writes) > 0:
		st.kind, st.refusal = write, "it writes"
	case analysis.Select != nil:
		j.classifySelect(st, analysis, text)
	default:
		st.refusal = "it is no SELECT"
	}
	st.keepsSession = st.kind == other && analysis.Effects.Has(bind.SessionState)
}

// mostRows is the size from which an answer is taken to exceed what the cache stores.
const mostRows = 1000

func (j judge) classifySelect(st *statement, analysis *plan.Statement, text *syntax.Scanned) {
	verdict := analysis.Select.Judge(j.schema.cached, j.schema.session)
	switch {
	case verdict.Refusal != "":
		st.refusal = verdict.Refusal
	case st.rows > mostRows*st.calls:
		st.refusal = "its answers probably exceed 64 KiB"
	default:
		st.kind = read
		st.lookup = newLookup(j.schema, verdict, analysis.Dependencies(verdict, j.schema.session.Path), text)
	}
}

// isOwn reports whether a sidecar or a forecast has sent a statement.
func isOwn(analysis *plan.Statement, text string) bool {
	inOwnSchema := func(n bind.Name) bool { return n.Schema == ownSchema }
	names := analysis.Names()
	return strings.Contains(text, ownMark) ||
		slices.ContainsFunc(names.Relations, inOwnSchema) || slices.ContainsFunc(names.Functions, inOwnSchema)
}

// changesRole matches the normalized text of a SET or RESET that the sidecar always leaves to the server.
var changesRole = regexp.MustCompile(`(?i)^(re)?set (session )?"?(role|(session[ _])?authorization)\b`)

// isSetting reports whether a statement is SHOW, or a SET or RESET for the session.
func isSetting(analysis *plan.Statement, text string) bool {
	if analysis.Kind == plan.Set {
		return analysis.Effects.Has(bind.ChangesSettings) && analysis.Modes == plan.Modes{}
	}
	return strings.HasPrefix(syntax.LowerASCII(text), "show ")
}

// isFraming reports whether a statement only surrounds the reads, as BEGIN and a pool's reset do.
func isFraming(analysis *plan.Statement, text string) bool {
	switch analysis.Kind {
	case plan.Begin, plan.Commit, plan.Rollback, plan.Set, plan.DiscardAll, plan.Deallocate, plan.DeallocateAll:
		return true
	}
	names := analysis.Names()
	doesMore := func(f bind.Name) bool { return f.Name != "set_config" && f.Name != "pg_advisory_unlock_all" }
	onlySets := len(names.Relations) == 0 && len(names.Functions) > 0 && !slices.ContainsFunc(names.Functions, doesMore)
	return onlySets || strings.EqualFold(text, "close all") || strings.EqualFold(text, "unlisten *")
}
