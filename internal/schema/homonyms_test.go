package schema

import (
	"encoding/json"
	"testing"

	"ringside/internal/pgcatalog"
)

func TestOnlyAnObjectThatCanShadowCounts(t *testing.T) {
	const (
		table   = `{"oid": 20000, "schema": "public", "name": "t"}`
		builtIn = `{"oid": 1, "schema": "pg_catalog", "name": "f"}`
		mood    = `{"oid": 20000, "name": "public.mood"}`
	)
	for described, want := range map[string]bool{
		`"relations": [` + table + `, {"oid": 20001, "schema": "app", "name": "u"}]`:             false,
		`"relations": [` + table + `, {"oid": 20001, "schema": "app", "name": "t"}]`:             true,
		`"relations": [` + table + `, {"oid": 20001, "schema": "app", "name": "t", "table": 5}]`: false,
		`"relations": [` + table + `, {"oid": 20001, "schema": "ringside", "name": "t"}]`:        false,
		`"relations": [` + table + `], "functions": [{"oid": 20001, "name": "t"}]`:               false,
		`"functions": [` + builtIn + `, {"oid": 20001, "schema": "public", "name": "f"}]`:        true,
		`"functions": [{"oid": 20001, "schema": "public", "name": "f", "operators": ["+"]}]`:     true,
		`"functions": [{"oid": 20001, "schema": "public", "name": "f", "converts": true}]`:       true,
		`"identifiers": {"types": [` + mood + `, {"oid": 20001, "name": "public.size"}]}`:        false,
		`"identifiers": {"types": [` + mood + `, {"oid": 20001, "name": "app.mood"}]}`:           true,
	} {
		var s pgcatalog.Snapshot
		if err := json.Unmarshal([]byte("{"+described+"}"), &s); err != nil {
			t.Fatal(err)
		}
		if got := homonyms(s) != 0; got != want {
			t.Errorf("%s: %v, want %v", described, got, want)
		}
	}
}
