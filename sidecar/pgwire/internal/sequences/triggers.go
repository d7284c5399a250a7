package sequences

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"ringside/internal/sql/bind"
)

// This file keeps currval and lastval from being stale after a trigger that is newer than the sidecar's schema:
//
//  1. A migration adds a trigger that draws from a sequence.
//  2. The sidecar draws the id of an INSERT, and takes it for the statement's only draw. The trigger draws too.
//  3. The client asks for lastval.
//
// In step 3 the home shard compares the triggers of the written tables with those that the sidecar knew in step 2.

// writtenTable is a table as a statement that has written it was routed.
type writtenTable struct {
	oid      uint32
	triggers []uint32 // by their functions
	at       uint64   // the clock of lastValues after the statement
}

// beginWrites takes the tables of a statement, for which the sidecar may yet draw ids. It forgets the tables that
// have been dropped: the home shard would find no trigger on them.
func (v *lastValues) beginWrites(schema *bind.Schema, tables []string) {
	if len(tables) > 0 {
		v.written = slices.DeleteFunc(v.written, func(t writtenTable) bool { return !schema.HasRelation(t.oid) })
	}
	for _, name := range tables {
		if oid, triggers := schema.TriggerFunctions(name); oid != 0 {
			v.writing = append(v.writing, writtenTable{oid: oid, triggers: triggers})
		}
	}
}

// endWrites precedes the next statement, and its draws.
func (v *lastValues) endWrites() {
	for _, table := range v.writing {
		if v.clock == 0 {
			break // the client has no value that could be stale
		}
		v.written = slices.DeleteFunc(v.written, func(old writtenTable) bool {
			return old.oid == table.oid && slices.Equal(old.triggers, table.triggers)
		})
		table.at = v.clock
		v.written = append(v.written, table)
	}
	v.writing = v.writing[:0]
}

// writtenBefore counts the first tables of written, whose triggers have run before a value was drawn.
func (v *lastValues) writtenBefore(value lastValue) int {
	n, _ := slices.BinarySearchFunc(v.written, value.at, func(t writtenTable, at uint64) int { return cmp.Compare(t.at, at) })
	return n
}

// triggerArguments returns the arguments tables and known of ringside.unless_new_trigger.
func triggerArguments(written []writtenTable) string {
	var tables, known []string
	for _, table := range written {
		tables = append(tables, fmt.Sprint(table.oid))
		known = append(known, strconv.Quote(strings.Trim(fmt.Sprint(table.triggers), "[]")))
	}
	return fmt.Sprintf("'{%s}', '{%s}'", strings.Join(tables, ","), strings.Join(known, ","))
}

// unlessNewTrigger returns an expression that is number, or null if a trigger may have drawn a later one.
func (v *lastValues) unlessNewTrigger(number string) string {
	later := v.written[v.writtenBefore(v.last):]
	if len(later) == 0 {
		return number
	}
	return fmt.Sprintf("ringside.unless_new_trigger(%s, %s)", number, triggerArguments(later))
}
