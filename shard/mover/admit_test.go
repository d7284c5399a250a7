package mover

import (
	"strings"
	"testing"
	"time"

	"ringside/internal/local/realpg"
	"ringside/internal/rig"
	"ringside/shard"
	"ringside/shard/keyspace"
	"ringside/shard/origin"
)

// A table's name may have capital letters, and a dsn settings of pools: what the sidecar's pools take, a database that is to become a shard is asked with too.
func TestAdmitAndAttachTakeWhatPoolsTake(t *testing.T) {
	t.Parallel()
	dsn := rig.Postgres(t).Database(t) + "&pool_max_conns=7"
	fleet := origin.New(origin.Config{}, nil, nil)
	defer fleet.Close()
	if err := fleet.Apply([]origin.ShardConfig{{Name: "s9", DSN: dsn, MaxConnections: 4}}); err != nil {
		t.Fatal(err)
	}
	if err := fleet.Install(t.Context(), "s9", shard.View{Epoch: 1, Phase: shard.Done}, nil, nil); err != nil {
		t.Fatal(err)
	}
	ks, err := keyspace.Compile(keyspace.Spec{Name: "user", Pattern: "user:{Id:int}", Table: "public.Users", TTL: time.Minute})
	if err != nil {
		t.Fatal(err)
	}
	m := &Mover{deps: Deps{DSN: func(string) (string, bool) { return dsn, true }}}
	if err := m.Admit(t.Context(), "s9", dsn, []*keyspace.Keyspace{ks}); err == nil {
		t.Error("it was admitted without the table")
	}
	conn, err := dial(t.Context(), "s9", m.deps.DSN)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = conn.Close(t.Context()) }()
	if _, err := conn.Exec(t.Context(), `create table public."Users" ("Id" bigint primary key)`); err != nil {
		t.Fatal(err)
	}
	if err := m.Admit(t.Context(), "s9", dsn, []*keyspace.Keyspace{ks}); err != nil {
		t.Error(err)
	}
	if err := m.Attach(t.Context(), "s9", ks.Table, ks.ShardBy); err != nil {
		t.Error(err)
	}
}

func TestAdmitTakesWhatCanWork(t *testing.T) {
	t.Parallel()
	server := rig.Postgres(t)
	s := newSoleShard(t, server, ``)
	db := server.OwnedDatabase(t, realpg.OwnedOptions{})
	of := func(table string, home bool) []*keyspace.Keyspace {
		ks, err := keyspace.Compile(
			keyspace.Spec{Name: "k", Pattern: "k:{id:int}", Table: table, Home: home, TTL: time.Minute})
		s.must(err)
		return []*keyspace.Keyspace{ks}
	}
	for _, c := range []struct {
		name, dsn string
		keyspaces []*keyspace.Keyspace
		want      string
	}{
		{"s2", db.DSN, of("settings", true), ""},
		{"s2", db.DSN, of("settings", false), "no table settings"},
		{"s2", db.OtherDSN, nil, "may not create the schema"},
		{"s2", s.DSN, nil, "database of shard s1"},
		{"s1", s.DSN, of("ringside.part", false), "no table ringside.part"},
	} {
		err := s.Admit(t.Context(), c.name, c.dsn, c.keyspaces)
		if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: %v, want %q", c.dsn, err, c.want)
		}
	}
	s.in(s.session(db.DSN, ``), `create schema ringside`) // Admit has left none
}
