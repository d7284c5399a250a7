package ddl

import (
	"context"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/pgcatalog"
	"ringside/internal/rig"
	"ringside/internal/sql/bind"
	"ringside/internal/sql/exec"
	"ringside/internal/sql/plan"
	"ringside/internal/sql/syntax"
	"ringside/internal/sql/wire"
	"ringside/shard/keyspace"
	"ringside/shard/origin"
	"ringside/sidecar/pgwire/internal/backend"
	"ringside/sidecar/pgwire/internal/scripted"
	"ringside/sidecar/topology"
)

// fixture is a transaction on the shards s1 (home), s2 and s3. It implements Client, Schemas and Rows.
type fixture struct {
	*scripted.Loop
	t        *testing.T
	env      Env
	change   Change
	sessions map[string]*scripted.Session
	quiet    int      // sessions
	events   []string // other than statements
	users    *keyspace.Keyspace
}

// script answers a statement of a shard. With a zero Reply it leaves that to the fixture.
type script func(shard, sql string) scripted.Reply

// when returns a script that has one reply, for the statements of a shard that contain a text.
func when(on, part string, reply scripted.Reply) script {
	return func(shard, sql string) scripted.Reply {
		if shard == on && strings.Contains(sql, part) {
			return reply
		}
		return scripted.Reply{}
	}
}

var threeShards = sync.OnceValues(func() (*topology.Topology, error) {
	var shards []topology.Shard
	for _, name := range []string{"s1", "s2", "s3"} {
		shards = append(shards, topology.Shard{Name: name, DSN: "postgres://127.0.0.1:1/" + name, Weight: 1, MaxConnections: 8})
	}
	return topology.Bootstrap(nil, shards)
})

// play runs a test as the client's task.
func play(t *testing.T, inBlock bool, test func(*fixture), scripts ...script) {
	f := &fixture{Loop: scripted.NewLoop(t), t: t, sessions: map[string]*scripted.Session{}}
	defer f.Stop()
	cluster, err := threeShards()
	rig.Must(t, err)
	f.users, err = keyspace.Compile(keyspace.Spec{Name: "user", Pattern: "user:{id:int}", Table: "users", TTL: time.Minute})
	rig.Must(t, err)
	keyspaces, err := keyspace.NewSet([]*keyspace.Keyspace{f.users})
	rig.Must(t, err)
	f.env = Env{Client: f, Task: f.Task(), InBlock: inBlock, Alters: true, Schema: f.Current(nil), Deps: &Deps{
		Topology: &topology.Holder{}, Schemas: f, Rows: f, Keyspaces: keyspaces,
		ReadCatalogs: func(context.Context, string, string) ([]byte, error) { return []byte("{}"), nil },
		Broadcast:    func(context.Context, []byte) { f.events = append(f.events, "broadcast") },
	}}
	f.env.Topology.Publish(cluster)
	f.Do(func() {
		for _, s := range cluster.Shards {
			f.sessions[s.Name] = f.Open(s.Name, func(sql string, _ [][]byte) scripted.Reply { return answer(scripts, s.Name, sql) })
			if inBlock {
				f.check(f.sessions[s.Name].Exec("begin"))
			}
		}
		test(f)
	})
}

func answer(scripts []script, shard, sql string) scripted.Reply {
	for _, s := range scripts {
		if reply := s(shard, sql); reply.Failure != "" || reply.Rows != nil {
			return reply
		}
	}
	switch sql {
	case pgcatalog.ClientChangesSQL, pgcatalog.DefinitionsSQL, sharedDefinitionsSQL, string(shardKeysStatement.SQL):
		return scripted.Row("{}")
	case origin.EndDefinitionSQL:
		return scripted.Row("kinds", "a digest")
	case string(judgeDefinitionsStatement.SQL):
		return deedsRow(true, false)
	}
	return scripted.Reply{}
}

func deedsRow(defined, wrote bool) scripted.Reply {
	return scripted.Row(wire.Bool(defined), wire.Bool(false), wire.Bool(wrote))
}

func (f *fixture) check(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Error(err)
	}
}

func (f *fixture) home() *backend.Backend { return f.sessions["s1"].Backend }

// ran reports whether a shard has run a statement that contains a text.
func (f *fixture) ran(shard, part string) bool {
	return slices.ContainsFunc(f.sessions[shard].Received(), func(st scripted.Statement) bool {
		return !st.Skipped && strings.Contains(st.SQL, part)
	})
}

func statement(t *testing.T, sql string) *exec.Statement {
	st := &exec.Statement{Statement: wire.Statement{SQL: []byte(sql)}}
	if _, err := new(syntax.Scanner).Next(st.SQL, &st.Scanned); err != nil {
		t.Error(err)
	}
	st.Plan = plan.Analyze(&st.Scanned)
	return st
}

func (f *fixture) Join(shard string) (*backend.Backend, error) { return f.sessions[shard].Backend, nil }
func (f *fixture) Notice(report *pgconn.PgError)               { f.events = append(f.events, report.Message) }
func (f *fixture) Warn(report *pgconn.PgError)                 { f.Notice(report) }
func (f *fixture) RequireApart(bind.Code) error                { return nil }

func (f *fixture) JoinQuietly(shard string, _ bind.Effects) (*backend.Backend, func(), error) {
	f.quiet++
	return f.sessions[shard].Backend, func() { f.quiet-- }, nil
}

func (f *fixture) Want()                      {}
func (f *fixture) Defer(bind.Outdated)        {}
func (f *fixture) Lag(*bind.Schema) *bind.Lag { return nil }

func (f *fixture) ReloadSchema() error {
	f.events = append(f.events, "reload")
	return nil
}

func (f *fixture) Reload(context.Context) error { return f.ReloadSchema() }

func (f *fixture) Current(*topology.Topology) *bind.Schema {
	return bind.NewSchema(pgcatalog.Snapshot{}, nil)
}

func (f *fixture) Uncommitted(t *topology.Topology, _, _ []byte) (*bind.Schema, error) {
	return f.Current(t), nil
}

func (f *fixture) CommittedSQL(_ context.Context, shard string, r *origin.Report) error {
	if !r.Empty() {
		f.events = append(f.events, "flush "+shard)
	}
	return nil
}
