package cdc

import (
	"strings"
	"testing"

	"ringside/shard/keyspace"
)

// From PostgreSQL 19 on, a publication FOR ALL TABLES lists the tables of its EXCEPT clause as others list their own.
func TestATableThatThePublicationExceptsIsNotFollowed(t *testing.T) {
	var all []*keyspace.Keyspace
	relations := map[string]relation{}
	for i, table := range []string{"excepted", "partition", "other"} {
		all = append(all, compile(t, keyspace.Spec{Name: table, Pattern: table + ":{id:int}", Table: table}))
		name := tableName{"public", table}
		r := relation{oid: uint32(i + 1), name: name, kind: "r", persistence: "p", named: []string{"id"}}
		if table == "partition" {
			r.ancestors = []uint32{9}
		}
		relations[table] = r
	}
	v := survey{version: 190000, relations: relations, publication: publication{
		exists: true, complete: true, generated: true, allTables: true, tables: map[uint32]published{1: {}, 9: {}},
	}}
	left := v.covers(all).left
	explained := strings.Contains(left["excepted"], "EXCEPT") && strings.Contains(left["partition"], "EXCEPT")
	if len(left) != 2 || !explained {
		t.Errorf("not followed: %q", left)
	}
	if steps := v.steps(all); len(steps) > 0 {
		t.Errorf("the operator's publication is to be changed: %v", steps)
	}
}
