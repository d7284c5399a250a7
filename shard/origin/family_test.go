package origin

import (
	"context"
	"errors"
	"strings"
	"testing"

	"ringside/shard"
	"ringside/shard/keyspace"
)

func TestAWriteKnowsItsRowsKeysInOtherKeyspaces(t *testing.T) {
	t.Parallel()
	f := newRowFixture(t, Config{}, "",
		[]string{"all:{id:int} r", "same:{id:int} public.r", "low:{id:int} r0", "other:{id:int} q"},
		`create table r (id bigint primary key) partition by range (id)`,
		`create table r0 partition of r for values from (0) to (10)`, `create table q (id bigint primary key)`)
	f.wantProblems()
	outbox := func(text, want string) {
		t.Helper()
		f.exec(`delete from ringside.outbox`)
		op := upsert(t, f.key(text), `{}`)
		if _, err := f.Write(t.Context(), "s1", at, op, func() (bool, error) { return true, nil }); err != nil {
			t.Fatal(err)
		}
		f.wantSQL(`select string_agg(convert_from(key, 'UTF8'), ' ' order by key) from ringside.outbox`, want)
	}
	outbox("all:1", "all:1 low:1 same:1")
	outbox("low:2", "all:2 low:2 same:2")
	outbox("other:1", "other:1")
	f.set.Replace(keyspaceSet(t, "other:{id:int} q", "late:{id:int} q"))
	outbox("other:1", "late:1 other:1")
}

func TestAKeyspaceByOtherColumnsIsReadUncachedOrRefused(t *testing.T) {
	t.Parallel()
	f := newRowFixture(t, Config{}, "",
		[]string{"mail:{mail} o", "no:{tenant}:{no:int} o tenant", "order:{tenant}:{id:int} o tenant"},
		`create table o (tenant text, id int, no int not null, mail text not null unique, n int,
		primary key (tenant, id), unique (tenant, no))`)
	f.wantProblems("mail: with the shard key tenant, not mail", "no: by other key columns")
	const row = `{"tenant":"a","id":1,"no":7,"mail":"m","n":null}`
	f.want(`SET order:a:1 `+row, "inserted")
	for text, uncacheable := range map[string]bool{"order:a:1": false, "no:a:7": true, "no:a:8": true, "mail:m": true} {
		k := f.key(text)
		for _, load := range []loadFunc{f.Load, f.LoadSpare} {
			rows, _, err := load(t.Context(), "s1", k.Keyspace, []keyspace.Key{k})
			if err != nil || rows[0].Uncacheable != uncacheable || rows[0].Found != (text != "no:a:8") {
				t.Errorf("%s: %+v, %v", text, rows, err)
			}
		}
	}
	for _, command := range []string{`SET no:a:7 {"n":1}`, `DEL no:a:7`, `INCR mail:m n`, `DEL mail:m`} {
		f.want(command, "BADROW use keyspace order")
	}

	second := ShardConfig{Name: "s2", DSN: f.dsn, MaxConnections: 9}
	if err := f.Apply([]ShardConfig{f.pools["s1"].conf, second}); err != nil {
		t.Fatal(err)
	}
	f.want(`GET mail:m`, "BADROW several shards")
	f.want(`GET mail:x`, "BADROW several shards")
	f.want(`GET no:a:7`, row)
	f.want(`GET order:a:1`, row)
}

type loadFunc func(context.Context, string, *keyspace.Keyspace, []keyspace.Key) ([]Row, shard.View, error)

func TestAKeyspaceThatWouldLimitAnotherCannotBeAdded(t *testing.T) {
	t.Parallel()
	f := newRowFixture(t, Config{}, "", []string{"mail:{mail} u"},
		`create table u (id int primary key, mail text not null unique)`)
	added := keyspaceSet(t, "user:{id:int} public.u", "name:{mail} u")
	err := f.CheckTable(t.Context(), "s1", added.ByName("user"))
	if fault, ok := errors.AsType[*TableError](err); !ok || !strings.Contains(fault.Reason, "keyspace mail") {
		t.Errorf("by other columns: %v", err)
	}
	if err := f.CheckTable(t.Context(), "s1", added.ByName("name")); err != nil {
		t.Errorf("by the same columns: %v", err)
	}
	f.wantProblems()
	f.want(`SET mail:m {"id":1}`, "inserted")
}

type shardedBy string

func (column shardedBy) ShardKey(string) string { return string(column) }

func TestTheKeyspaceByWhichRowsArePlacedIsThePrimaryOne(t *testing.T) {
	t.Parallel()
	f := newRowFixture(t, Config{ShardKeys: shardedBy("mail")}, "", []string{"user:{id:int} u", "mail:{mail} u"},
		`create table u (id int primary key, mail text not null unique)`)
	f.wantProblems("user: with the shard key mail")
	f.exec(`select ringside.guard_table('u', 'id')`)
	f.wantProblems("mail: with the shard key id")
}

func TestChoosePrimary(t *testing.T) {
	members := keyspaceSet(t, "mail:{mail} o", "id:{tenant}:{id:int} o id", "tenant:{tenant}:{id:int} o tenant").Keyspaces()
	for _, c := range []struct {
		shardedBy, primaryKey, want string
	}{
		{"", "", "mail"}, {"", "id tenant", "id"}, {"tenant", "id tenant", "tenant"}, {"mail", "id tenant", "mail"},
	} {
		if got := choosePrimary(members, c.shardedBy, strings.Fields(c.primaryKey)); got.Name != c.want {
			t.Errorf("%+v: got %s", c, got.Name)
		}
	}
}
