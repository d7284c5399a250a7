package plain

import (
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/wire"
)

// refusedFor is how long the sidecar avoids a check that has failed, which costs a round trip and a line in the
// server's log.
const refusedFor = time.Minute

// table is one use of one table, with the statements that ask the shard about it.
type table struct {
	check, lock, off, vouch *wire.Statement
	alsoOff                 *wire.Statement // is off, but leaves other tables' guards off; nil if it has reporters
	onHome                  bool
	hasReporters            bool
	endsTokens              bool // its check does more than off does

	refusedUntil, unvouchedUntil time.Time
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
	Silent bool   `json:"silent,omitempty"` // no trigger reports keys or tokens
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

	// lockSQL is only described, which takes the lock of a write. Unlike LOCK TABLE that needs no right on the table.
	// EXPLAIN keeps the server from applying rules and policies.
	lockSQL = `explain delete from only %s`

	// offSQL takes the condition and what turns triggers off. Its result is empty if it has turned all on instead. The
	// deferred guard skips the tables whose OIDs are in ringside.loading, and a report the table whose reporter is in
	// ringside.endpoint. With a count of reported keys, ringside.prepare_commit holds the view, which saves a round
	// trip.
	offSQL   = `select case when %s then %s else pg_catalog.left(` + onSQL + `, 0) end`
	vouchSQL = `select case when %s then %s else pg_catalog.concat(ringside.stop(true)) end`
	oidSQL   = `'%[1]s'::pg_catalog.regclass::pg_catalog.oid::pg_catalog.text`
	// onlyOIDSQL begins the list, and addedOIDSQL extends it.
	onlyOIDSQL  = `pg_catalog.set_config('ringside.loading', ` + oidSQL + `, true)`
	addedOIDSQL = `pg_catalog.set_config('ringside.loading',
pg_catalog.concat(pg_catalog.current_setting('ringside.loading'), ',', ` + oidSQL + `), true)`
	reportOffSQL = `pg_catalog.concat(pg_catalog.set_config('ringside.endpoint', $1, true),
pg_catalog.set_config('ringside.loading', case when $2 then ` + oidSQL + ` else '' end, true),
case when (pg_catalog.current_setting('ringside.reported', true) operator(pg_catalog.<>) '') is not true
and $1 operator(pg_catalog.<>) 'on' then pg_catalog.set_config('ringside.reported', '0', true) end)`
	onSQL = `pg_catalog.concat(pg_catalog.set_config('ringside.loading', '', true),
pg_catalog.set_config('ringside.endpoint', 'on', true))`

	// reportsOn is the value of ringside.endpoint that is no reporter.
	reportsOn = "on"
)

var onStatement = wire.Own(`select ` + onSQL)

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
	name, hasReporters := nameOf(t), len(a.Reporters) > 0
	turnOff := fmt.Sprintf(onlyOIDSQL, name)
	alsoOff := wire.Own(fmt.Sprintf(offSQL, condition, fmt.Sprintf(addedOIDSQL, name)))
	if hasReporters {
		turnOff, alsoOff = fmt.Sprintf(reportOffSQL, name), nil
	}
	check := fmt.Sprintf(checkSQL, condition)
	if a.Tokens != "" {
		check = fmt.Sprintf(checkAndEndSQL, condition, name, a.Tokens)
	}
	silent := a
	silent.Silent = true
	return &table{
		check: wire.Own(check), lock: wire.Own(fmt.Sprintf(lockSQL, name)),
		off: wire.Own(fmt.Sprintf(offSQL, condition, turnOff)), alsoOff: alsoOff,
		vouch:  wire.Own(fmt.Sprintf(vouchSQL, conditionOf(t, silent), turnOff)),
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
