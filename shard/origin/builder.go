package origin

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"ringside/internal/each"
	"ringside/shard/keyspace"
)

// builder puts the statement of a write together from steps. Each step is a query of the WITH clause that acts only if
// no earlier one has, and then returns one row with a verdict. The table's alias is t.
type builder struct {
	table *table
	key   keyspace.Key
	args  []any
	value string // what the statement returns beside its verdict, as an expression on t

	// The columns to store, and their expressions in an insert and in an update.
	names, inserted, updated []string
	given                    bool // they refer to the query "given"

	match               string   // the condition that finds the key's row
	keyNames, keyValues []string // "a", "b" and $2::bigint, $3::text

	assumptions []string // what the statement relies on that would not make it fail by itself, as conditions

	queries []string // of the WITH clause
	steps   []string // their names
	inserts bool
}

// takeColumns makes the given columns parameter 1, if there are any.
func (b *builder) takeColumns(given []assignment) error {
	if len(given) == 0 {
		return nil
	}
	record, err := recordOf(given)
	if err != nil {
		return err
	}
	b.args, b.given = []any{record}, true
	b.queries = append(b.queries, "given as (select * from json_populate_record("+b.table.empty()+", $1::json))")
	for _, a := range given {
		b.names = append(b.names, quote(a.Name))
		b.inserted = append(b.inserted, "given."+quote(a.Name))
		b.updated = append(b.updated, a.sql())
		b.assumeType(a.Name)
	}
	return nil
}

// assumeType notes that the column's type has decided how a value is passed. The check reads no catalog: PostgreSQL
// analyses a prepared statement anew when its table has changed.
func (b *builder) assumeType(name string) {
	b.assumptions = append(b.assumptions, fmt.Sprintf("pg_typeof((null::%s).%s)::oid = '%d'",
		b.table.quoted, quote(name), b.table.columns[name].Type))
}

// assumeComputed notes that given columns were left out because the database computes them.
func (b *builder) assumeComputed(names []string) {
	if len(names) == 0 {
		return
	}
	b.args = append(b.args, names)
	b.assumptions = append(b.assumptions, fmt.Sprintf(`(select count(*) from pg_catalog.pg_attribute a
where a.attrelid = %s and a.attname = any ($%d::text[]::name[])
and (a.attgenerated <> '' or a.attidentity = 'a')) = %d`,
		b.table.regclass, len(b.args), len(names)))
}

func (b *builder) takeKey() error {
	ks, first := b.key.Keyspace, len(b.args)+1
	match, args, err := matchKey(b.args, "t", ks, b.key)
	if err != nil {
		return err
	}
	b.match, b.args = match, args
	for i, f := range ks.Fields {
		_, cast, err := keyValue(ks, b.key, i)
		if err != nil {
			return err
		}
		b.keyNames = append(b.keyNames, quote(f.Name))
		b.keyValues = append(b.keyValues, fmt.Sprintf("$%d%s", first+i, cast))
	}
	return nil
}

// find looks for the row.
func (b *builder) find(found verdict) {
	b.step("found", "select "+b.result(found.sql())+" from "+b.table.quoted+" t where "+b.match)
}

// update changes the columns of the row; without columns it finds the row.
func (b *builder) update() {
	if len(b.names) == 0 {
		b.find(verdictChanged)
		return
	}
	set, stored := make([]string, len(b.names)), make([]string, len(b.names))
	for i, name := range b.names {
		set[i], stored[i] = name+" = "+b.updated[i], "t."+name
	}
	b.step("changed", "update "+b.table.quoted+" as t set "+list(set)+b.ifGiven(" from given")+" where "+b.match+
		" returning "+b.result(either(b.match, verdictChanged, verdictRekeyed)))
	// A trigger may skip an update that would change nothing, as suppress_redundant_updates_trigger does.
	same := "row(" + list(stored) + ")::text = row(" + list(b.updated) + ")::text"
	b.skipped(either(same, verdictChanged, verdictUnwritten))
}

func (b *builder) delete() {
	b.step("removed", "delete from "+b.table.quoted+" as t where "+b.match+" returning "+b.result(verdictChanged.sql()))
	b.skipped(verdictUnwritten.sql())
}

// skipped judges a row that is there although the step before did not change it. The lock makes it pass over a row that
// another writer has deleted since the statement's snapshot. Where a lock would be refused, or would apply the policies
// for updates, such a row costs a repetition instead.
func (b *builder) skipped(judgment string) {
	lock := ""
	if b.table.updatable && !b.table.secured {
		lock = " for no key update of t"
	}
	b.step("skipped", "select "+b.result(judgment)+" from "+b.table.quoted+" t"+b.ifGiven(", given")+
		" where "+b.match+" and "+b.undone()+lock)
}

// insert adds the row, unless another writer is adding it at the same time. A repetition then sees that row.
func (b *builder) insert() {
	b.inserts = true
	b.step("inserted", "insert into "+b.table.quoted+" as t ("+list(b.keyNames, b.names)+") overriding system value"+
		" select "+list(b.keyValues, b.inserted)+b.ifGiven(" from given")+" where "+b.undone()+
		" on conflict ("+list(b.keyNames)+") do nothing"+
		" returning "+b.result(either(b.match, verdictInserted, verdictRekeyed)))
}

// finish returns the statement. PostgreSQL runs a step when its result is first needed, so the assumptions are
// checked before any step, and after the table's lock was granted: no migration can come between the two.
func (b *builder) finish(kind keyspace.OpKind) (sql string, args []any) {
	var verdicts, values []string
	for _, step := range b.steps {
		verdicts = append(verdicts, "(select verdict from "+step+")")
		values = append(values, "(select value from "+step+")")
	}
	otherwise := verdictUnapplied.sql()
	switch {
	case b.inserts:
		otherwise = verdictUnwritten.sql()
	case b.table.secured:
		otherwise = either(b.table.mayHideSQL(), verdictHidden, verdictUnapplied)
	}
	if b.value == "null" {
		values = []string{"null::bigint"}
	}
	unchanged := "row_security_active(" + b.table.regclass + ") = " + strconv.FormatBool(b.table.secured) +
		" and " + b.table.noCascade[kind]
	return fmt.Sprintf("with %s\nselect (case when %s then coalesce(%s, %s) else %s end)::int::text, coalesce(%s)",
		strings.Join(b.queries, ",\n"), strings.Join(append(b.assumptions, unchanged), " and "),
		list(verdicts), otherwise, verdictOutdated.sql(), list(values)), b.args
}

func (b *builder) step(name, query string) {
	b.queries, b.steps = append(b.queries, name+" as ("+query+")"), append(b.steps, name)
}

// result is the columns of a step.
func (b *builder) result(judgment string) string {
	return "(" + judgment + ")::text as verdict, " + b.value + "::bigint as value"
}

// undone is the condition that no step so far has acted.
func (b *builder) undone() string {
	conditions := each.Map(b.steps, func(step string) string { return "not exists (select from " + step + ")" })
	return strings.Join(conditions, " and ")
}

func (b *builder) ifGiven(sql string) string {
	if b.given {
		return sql
	}
	return ""
}

func either(condition string, then, otherwise verdict) string {
	return "case when " + condition + " then " + then.sql() + " else " + otherwise.sql() + " end"
}

func list(parts ...[]string) string { return strings.Join(slices.Concat(parts...), ", ") }
