package tables

import (
	"errors"
	"testing"

	"ringside/shard/keyspace"
	"ringside/shard/origin"
	"ringside/sidecar/topology"
)

func TestDeclare(t *testing.T) {
	byID, atHome := &keyspace.Keyspace{ShardBy: "id"}, &keyspace.Keyspace{ShardBy: "id", Home: true}
	home := topology.Table{Name: "public.t", Kind: topology.HomeTable}
	sharded := func(column string) *topology.Table {
		return &topology.Table{Name: "public.t", Kind: topology.ShardedTable, Column: column}
	}
	facts := origin.TableFacts{Name: "public.t", Columns: []string{"id", "tenant"}, HasRows: true}
	guarded := facts
	guarded.GuardedBy = "tenant"
	plain, astray := Survey{TableFacts: facts}, Survey{TableFacts: facts, Astray: true}
	spread := Survey{TableFacts: facts, Astray: true, Elsewhere: []string{"s2"}}
	unknown := Survey{TableFacts: facts, Astray: true, Err: errors.New("s2 is down")}
	for name, c := range map[string]struct {
		ks   *keyspace.Keyspace
		s    situation
		want topology.Table
	}{
		"as asked":                        {byID, situation{survey: plain}, *sharded("id")},
		"home as asked":                   {atHome, situation{survey: plain}, home},
		"the guard decides":               {atHome, situation{survey: Survey{TableFacts: guarded}}, *sharded("tenant")},
		"all rows at home":                {byID, situation{survey: astray}, home},
		"a move would leave it":           {byID, situation{survey: plain, moving: true}, home},
		"rows on other shards":            {byID, situation{survey: spread}, *sharded("id")},
		"other shards may have rows":      {byID, situation{survey: unknown}, *sharded("id")},
		"writes may be on their way":      {byID, situation{survey: astray, served: true}, *sharded("id")},
		"only an operator shards it":      {byID, situation{record: &home, survey: plain, homeOwnsAll: true}, home},
		"home while nothing has moved":    {atHome, situation{record: sharded("id"), survey: plain, homeOwnsAll: true}, home},
		"not home once vnodes have moved": {atHome, situation{record: sharded("id"), survey: plain}, *sharded("id")},
		"another key on one shard":        {byID, situation{record: sharded("tenant"), survey: plain, homeOwnsAll: true}, *sharded("id")},
		"no other key on several shards":  {byID, situation{record: sharded("tenant"), survey: spread}, *sharded("tenant")},
		"the column was renamed":          {byID, situation{record: sharded("uid"), survey: spread}, *sharded("id")},
	} {
		if got := declare(c.ks, c.s); got != c.want {
			t.Errorf("%s: got %+v, want %+v", name, got, c.want)
		}
	}
}
