package plain

import (
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/wire"
)

// A check that stops a commit costs a round trip, and a line in the server's log. So after one the sidecar takes a
// table for not plain during refusedFor, and leaves its triggers on during declinedFor if a move may be the cause.
const (
	refusedFor  = time.Minute
	declinedFor = 10 * time.Second
)

// table is one use of one table, with the statements that ask the shard about it.
type table struct {
	check, off, on *wire.Statement
	onHome         bool
	hasReporters   bool
	endsTokens     bool // its check does more than step 3

	refusedUntil, declinedUntil time.Time
}

// assumed is the second argument of ringside.is_plain.
type assumed struct {
	Schema    string           `json:"schema"`
	Events    bind.Events      `json:"events"` // 0: the table is only read
	Kept      []string         `json:"kept,omitempty"`
	Reporters []string         `json:"reporters,omitempty"`
	ShardBy   string           `json:"shard_by,omitempty"`
	Columns   []bind.KeyColumn `json:"columns,omitempty"`
	// Tokens stand for all cached results of the table.
	Tokens string `json:"tokens,omitempty"`
}

// The statements run under the client's settings, so they name the schema of every function, type and operator.
const (
	// isPlainSQL takes the table's name as the statement has it, and what is assumed. The planner replaces the whole of
	// COALESCE by its result, unless it plans under an old snapshot. A new table that hides this one ends no plan, so
	// each execution looks the name up.
	isPlainSQL = `(coalesce(ringside.is_plain_once('%[1]s', '%[2]s'), ringside.is_plain('%[1]s', '%[2]s'))
and pg_catalog.to_regclass('%[1]s') operator(pg_catalog.=) '%[1]s'::pg_catalog.regclass
and pg_catalog.current_setting('transaction_isolation') operator(pg_catalog.=) 'read committed')`

	checkSQL = `select ringside.stop(false) where %s is not true`

	// checkAndEndSQL is for a table with cached results, whose trigger direct DDL may have taken away.
	checkAndEndSQL = `select case when %s is not true then ringside.stop(false)
when coalesce(ringside.lacks_token_trigger_once('%[2]s'), ringside.lacks_token_trigger('%[2]s'))
then ringside.end_tokens('%[3]s') end`

	// These are step 1, whose result is empty if the triggers stay on. The deferred guard skips the table whose OID is
	// in ringside.loading, and a report the table whose reporter is in ringside.endpoint; that is the last parameter,
	// if the table has reporters. shardedOffSQL also has the parameters and the errors of origin.ServesKeySQL.
	homeOffSQL    = `select case when %s then pg_catalog.set_config('ringside.endpoint', $1, true) else '' end`
	shardedOffSQL = `select case
when %s and exists (select from ringside.unguarded_vnode p where p.vnode operator(pg_catalog.=) $1::pg_catalog.int4)
then %s else pg_catalog.concat(ringside.serves_key($1, $2)) end`
	guardOffSQL = `pg_catalog.set_config('ringside.loading',
'%s'::pg_catalog.regclass::pg_catalog.oid::pg_catalog.text, true)`
	reportOffSQL = `pg_catalog.concat(pg_catalog.set_config('ringside.endpoint', $3, true), ` + guardOffSQL + `)`

	// onSQL is step 3. With a count of reported keys, ringside.prepare_commit holds the view, and so saves a round trip.
	onSQL = `select case when %s then pg_catalog.concat(%s)
when pg_catalog.current_setting('ringside.loading', true) operator(pg_catalog.<>) ''
or pg_catalog.current_setting('ringside.endpoint') operator(pg_catalog.<>) 'on'
then pg_catalog.concat(ringside.stop(true)) end`
	guardOnSQL  = `pg_catalog.set_config('ringside.loading', '', true)`
	reportOnSQL = guardOnSQL + `, pg_catalog.set_config('ringside.endpoint', 'on', true),
case when (pg_catalog.current_setting('ringside.reported', true) operator(pg_catalog.<>) '') is not true
then pg_catalog.set_config('ringside.reported', '0', true) end`

	// reportsOn is the value of ringside.endpoint that is no reporter.
	reportsOn = "on"
)

// conditionOf returns the SQL that says whether a use of a table is plain. It is empty if a name would read differently
// under some client's settings.
func conditionOf(t bind.PlainTable, a assumed) string {
	facts, _ := json.Marshal(a) // strings and numbers always encode
	if !fitsLiteral(nameOf(t)) || !fitsLiteral(string(facts)) {
		return ""
	}
	return fmt.Sprintf(isPlainSQL, nameOf(t), facts)
}

func newTable(t bind.PlainTable, a assumed, condition string) *table {
	hasReporters := len(a.Reporters) > 0
	turnOff, on := guardOffSQL, guardOnSQL
	if hasReporters {
		turnOff, on = reportOffSQL, reportOnSQL
	}
	off := fmt.Sprintf(shardedOffSQL, condition, fmt.Sprintf(turnOff, nameOf(t)))
	if t.OnHome {
		off = fmt.Sprintf(homeOffSQL, condition)
	}
	check := fmt.Sprintf(checkSQL, condition)
	if a.Tokens != "" {
		check = fmt.Sprintf(checkAndEndSQL, condition, nameOf(t), a.Tokens)
	}
	return &table{
		check: wire.Own(check), off: wire.Own(off), on: wire.Own(fmt.Sprintf(onSQL, condition, on)),
		onHome: t.OnHome, hasReporters: hasReporters, endsTokens: a.Tokens != "",
	}
}

func nameOf(t bind.PlainTable) string {
	quote := func(name string) string { return `"` + strings.ReplaceAll(name, `"`, `""`) + `"` }
	if t.Name.Schema == "" {
		return quote(t.Name.Name)
	}
	return quote(t.Name.Schema) + "." + quote(t.Name.Name)
}

// fitsLiteral reports whether a text means the same between single quotes in every encoding and syntax of strings.
func fitsLiteral(text string) bool {
	return !strings.ContainsFunc(text, func(r rune) bool { return r < ' ' || r > '~' || r == '\'' || r == '\\' })
}
