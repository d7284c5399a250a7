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
//  1. A migration adds a trigger that allocates from a sequence.
//  2. The sidecar allocates the id of an INSERT, and assumes that nothing else allocates. But the trigger does.
//  3. The client asks for lastval.
//
// In step 3 the home shard compares the triggers of the written tables with those that the sidecar knew in step 2.

// writtenTable is a table that a statement has written, with the triggers that the sidecar knew when it routed the
// statement.
type writtenTable struct {
	// oid is the table's OID on the home shard.
	oid uint32
	// triggers lists the OIDs of the functions of the table's known triggers.
	triggers []uint32
	// at is the client's logical time after the statement that wrote the table. The table's triggers cannot have
	// replaced sequence values that were allocated later.
	at uint64
}

// beginWrites records in v.writing the tables that the current statement writes, with their triggers according to
// schema. currval and lastval later use them to detect a newer trigger, which may have called nextval unseen by the
// sidecar. beginWrites also forgets the tables that have been dropped: the home shard would find no trigger on them.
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

// endWrites moves the tables that the last statement has written from v.writing to v.written. It stamps them with the
// counter that orders the client's allocations from sequences, to tell which values for currval and lastval their
// triggers may have replaced. That cannot be done earlier, while the sidecar may still allocate ids for the statement.
// Call it before the next statement, and before any allocation for that statement.
func (v *lastValues) endWrites() {
	for _, table := range v.writing {
		if v.clock == 0 {
			break // The client has no value that could be stale.
		}
		v.written = slices.DeleteFunc(v.written, func(old writtenTable) bool {
			return old.oid == table.oid && slices.Equal(old.triggers, table.triggers)
		})
		table.at = v.clock
		v.written = append(v.written, table)
	}
	v.writing = v.writing[:0]
}

// writtenBefore returns how many tables at the start of written were written before value was allocated. Their triggers
// cannot have replaced that value.
func (v *lastValues) writtenBefore(value lastValue) int {
	n, _ := slices.BinarySearchFunc(v.written, value.at, func(t writtenTable, at uint64) int { return cmp.Compare(t.at, at) })
	return n
}

// triggerArguments returns, as SQL text, the arguments of ringside.unless_new_trigger that are named tables and known.
func triggerArguments(written []writtenTable) string {
	var tables, known []string
	for _, table := range written {
		tables = append(tables, fmt.Sprint(table.oid))
		known = append(known, strconv.Quote(strings.Trim(fmt.Sprint(table.triggers), "[]")))
	}
	return fmt.Sprintf("'{%s}', '{%s}'", strings.Join(tables, ","), strings.Join(known, ","))
}

// unlessNewTrigger wraps number, the SQL text of the value for lastval, in an expression that gives null if a table
// written since has a trigger that the sidecar did not know. Such a trigger may have allocated a later value.
func (v *lastValues) unlessNewTrigger(number string) string {
	later := v.written[v.writtenBefore(v.last):]
	if len(later) == 0 {
		return number
	}
	return fmt.Sprintf("ringside.unless_new_trigger(%s, %s)", number, triggerArguments(later))
}
