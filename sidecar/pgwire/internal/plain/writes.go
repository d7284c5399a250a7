package plain

import (
	"slices"
	"time"

	"ringside/internal/sql/bind"
	"ringside/internal/tabletoken"
	"ringside/shard/keyspace"
	"ringside/shard/origin"
	"ringside/sidecar/topology"
)

// maxWrites bounds the memory of Writes.
const maxWrites = 4096

// Cluster is what a Write depends on besides its statement.
type Cluster struct {
	Schema    uint64 // its serial
	Topology  *topology.Topology
	Keyspaces []*keyspace.Keyspace
}

// Writes makes and keeps the Write of each statement. The zero value is ready for use.
type Writes struct {
	cluster     Cluster
	byStatement map[*bind.PlainWrite]*Write
	tables      map[string]*table // by their conditions, so that many statements share what they prepare
}

// Write is what the executions of one plain statement have in common.
type Write struct {
	tables []*table // the first is written

	mayBeUnguarded bool
	cached         bool // it reports keys or tokens
	keys           reportedKeys
	tokens         endedTokens
}

// MayBeUnguarded reports whether the statement's shard keys, if it has any, are those of all rows that it changes.
func (w *Write) MayBeUnguarded() bool { return w.mayBeUnguarded }

// Of returns nil if the statement has to go the long way.
func (ws *Writes) Of(statement *bind.PlainWrite, c Cluster, now time.Time) *Write {
	ws.follow(c)
	w, known := ws.byStatement[statement]
	if !known {
		w = ws.newWrite(statement)
		ws.byStatement[statement] = w
	}
	if w == nil || slices.ContainsFunc(w.tables, func(t *table) bool { return now.Before(t.refusedUntil) }) {
		return nil
	}
	return w
}

func (ws *Writes) follow(c Cluster) {
	known := ws.cluster
	same := known.Schema == c.Schema && known.Topology == c.Topology && slices.Equal(known.Keyspaces, c.Keyspaces)
	if !same || len(ws.byStatement) >= maxWrites {
		*ws = Writes{cluster: c, byStatement: map[*bind.PlainWrite]*Write{}, tables: map[string]*table{}}
	}
}

func (ws *Writes) newWrite(statement *bind.PlainWrite) *Write {
	reporters := ws.reportersOf(statement.PlainTable)
	token := tabletoken.Of(statement.Schema + "." + statement.Name.Name)
	record := ws.cluster.Topology.Token(token)
	hasResults := record.Name != "" && record.HasTrigger()
	a := assumptionsOf(statement, reporters)
	if hasResults {
		a.Tokens = allTokens(token, record.Reported)
	}
	w := &Write{
		tables:         []*table{ws.share(statement.PlainTable, a)},
		mayBeUnguarded: statement.ShardBy != "" && statement.Confine(statement.ShardBy) != nil,
		cached:         len(reporters) > 0 || hasResults,
	}
	for _, read := range statement.Reads {
		w.tables = append(w.tables, ws.share(read, assumed{Schema: read.Schema}))
	}
	if slices.Contains(w.tables, nil) {
		return nil
	}
	if len(reporters) == 1 { // the setting names one
		w.keys = newReportedKeys(statement, reporters[0])
	}
	if hasResults {
		w.tokens = newEndedTokens(statement, token, record.Reported)
	}
	return w
}

func assumptionsOf(statement *bind.PlainWrite, reporters []origin.Reporter) assumed {
	a := assumed{Schema: statement.Schema, Events: statement.Events, ShardBy: statement.ShardBy}
	if statement.Events&bind.OnUpdate != 0 {
		a.Kept = statement.Kept
	}
	names := []string{statement.ShardBy}
	for _, r := range reporters {
		a.Reporters = append(a.Reporters, r.ID)
		names = append(names, r.Columns...)
	}
	for _, name := range names {
		if column, fits := statement.Column(name); fits && !slices.Contains(a.Columns, column) {
			a.Columns = append(a.Columns, column)
		}
	}
	return a
}

// share returns nil if no statement can ask about the table.
func (ws *Writes) share(t bind.PlainTable, a assumed) *table {
	condition := conditionOf(t, a)
	if condition != "" && ws.tables[condition] == nil {
		ws.tables[condition] = newTable(t, a, condition)
	}
	return ws.tables[condition]
}

// reportersOf returns the triggers that the keyspaces need on a table. A keyspace whose schema is unknown counts in
// every schema.
func (ws *Writes) reportersOf(t bind.PlainTable) (reporters []origin.Reporter) {
	for _, ks := range ws.cluster.Keyspaces {
		name := ks.Table
		if record := ws.cluster.Topology.Table(name); record != nil {
			name = record.Name
		}
		if name != t.Name.Name && name != t.Schema+"."+t.Name.Name {
			continue
		}
		r := origin.ReporterOf(ks)
		if !slices.ContainsFunc(reporters, func(other origin.Reporter) bool { return other.ID == r.ID }) {
			reporters = append(reporters, r)
		}
	}
	return reporters
}
