package systemtest

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/internal/local/localcluster"
	"ringside/internal/rig"
)

// askLimit bounds one question to a shard or an admin address.
const askLimit = 30 * time.Second

// rows is how many users a cluster of these tests has; a fifth as many orders.
const rows = 5000

// cluster is one test's handle of the demo's cluster.
type cluster struct {
	*rig.Cluster
	// Sidecars are those that the cluster began with, without those of extra.
	Sidecars []*rig.Sidecar
	logs     map[string]*statements // of the shards, as far as they were read
}

// statements is what was read of a shard's log.
type statements struct {
	offset int64
	loads  int
}

var (
	// unhurried has limits that hold on a busy machine, but a silent cache server is down as early as by default.
	unhurried = rig.PatientShards().With(rig.Limits{"connect_timeout": "5s"})
	// patient is for tests in which no server falls silent.
	patient = rig.Patient().YAML()
)

// quickPhases shortens a change of the ring, which takes six times view_ttl. A view that expires on a busy machine
// sends reads to the shards, so this is not for tests that count such reads.
const quickPhases = "view_ttl: 400ms\n"

// own starts three cache servers, two shards and two sidecars. change may be nil.
func own(t testing.TB, change func(*localcluster.Options)) *cluster {
	t.Helper()
	c := rig.StartDemo(t, func(o *localcluster.Options) {
		o.Rows, o.Config = rows, unhurried.YAML()
		maps.Copy(o.Settings, map[string]string{
			"logging_collector": "on", "log_directory": "log", "log_filename": shardLog,
			"log_rotation_size": "0", "log_rotation_age": "0",
		})
		if change != nil {
			change(o)
		}
	})
	return &cluster{Cluster: c, Sidecars: c.Running(), logs: map[string]*statements{}}
}

var (
	// shared is the cluster of the tests that leave it as it was.
	shared = share(func(o *localcluster.Options) { o.Config = patient + "verify_rate: 0\n" })
	// In counting nothing ends the life of a cached entry while a test runs: absences are cached for as long as rows,
	// and no sidecar follows the log, since a follower that lags cuts the life of new entries to a second.
	counting = share(func(o *localcluster.Options) {
		logStatements(o)
		o.Config += "invalidation: off\n"
		o.NegativeTTL = 10 * time.Minute
	})
)

// share gives one cluster to tests that do not run in parallel.
func share(change func(*localcluster.Options)) func(testing.TB) *cluster {
	once := rig.Shared(func(t testing.TB) *cluster { return own(t, change) })
	return func(t testing.TB) *cluster {
		return once(t).of(t)
	}
}

// of returns another test's handle of the cluster.
func (c *cluster) of(t testing.TB) *cluster {
	other := c.For(t)
	return &cluster{Cluster: other, Sidecars: slices.Clip(other.Sidecars[:len(c.Sidecars)]), logs: c.logs}
}

// extra describes a further sidecar, which ends with the test. It does not start the sidecar.
func (c *cluster) extra(t testing.TB) *rig.Sidecar {
	s := c.Add()
	s.Join = []string{c.First().Gossip} // those of earlier tests have ended
	t.Cleanup(s.MustStop)
	return s
}

// logStatements makes a cluster whose loads can be counted: the shards log them, and the sampler adds none.
func logStatements(o *localcluster.Options) {
	o.Settings["log_statement"] = "all"
	o.Config = patient + "verify_rate: 0\n"
}

// location is what /ring/lookup says.
type location struct {
	Key        string `json:"key"`
	Keyspace   string `json:"keyspace"`
	Cache      string `json:"cache"`
	CacheVnode int    `json:"cache_vnode"`
	Shard      string `json:"shard"`
	ShardKey   string `json:"shard_key"`
	ShardVnode int    `json:"shard_vnode"`
	Epoch      uint64 `json:"epoch"`
}

func lookup(t testing.TB, s *rig.Sidecar, key string) location {
	t.Helper()
	return rig.Decode[location](t, s.Page("/ring/lookup?key="+url.QueryEscape(key)))
}

// awaitSettled waits until no sidecar carries out a ring change or a flush, and each reaches and uses all servers.
func (c *cluster) awaitSettled(t testing.TB) {
	t.Helper()
	type progress struct {
		Epoch    uint64
		Changing bool
		Shards   []struct {
			Epoch uint64
			Down  int
			Done  bool
		}
		Servers []struct {
			Well  bool
			State string
		}
	}
	rig.Eventually(t, func() error {
		for _, s := range c.Sidecars {
			page := s.Page("/changes")
			p := rig.Decode[progress](t, page)
			settled := !p.Changing
			for _, shard := range p.Shards {
				settled = settled && shard.Down == 0 && shard.Done && shard.Epoch == p.Epoch
			}
			for _, server := range p.Servers {
				settled = settled && server.Well && (server.State == "active" || server.State == "draining")
			}
			if !settled {
				return fmt.Errorf("%s has not settled: %s", s.Name, page)
			}
		}
		return nil
	})
}

// ringState is /ring as far as these tests look at it.
type ringState struct {
	Epoch  uint64
	Caches []cacheOf
}

type cacheOf struct {
	Name, State string
	Weight      int
	Vnodes      int
}

func ringOf(s *rig.Sidecar) (ringState, error) {
	var r ringState
	body, err := s.TryPage("/ring")
	if err == nil {
		err = json.Unmarshal([]byte(body), &r)
	}
	return r, err
}

// member is one line of /members.
type member struct {
	Name, State, Digest string
	Epoch               uint64
	Self                bool
}

// members is what a sidecar says of the others.
func members(s *rig.Sidecar) (map[string]member, error) {
	body, err := s.TryPage("/members")
	if err != nil {
		return nil, err
	}
	var list struct{ Members []member }
	if err := json.Unmarshal([]byte(body), &list); err != nil {
		return nil, err
	}
	all := map[string]member{}
	for _, m := range list.Members {
		all[m.Name] = m
	}
	return all, nil
}

// state is what s says of the member with that name: "" when it does not know it, or cannot be asked.
func state(s *rig.Sidecar, name string) string {
	all, err := members(s)
	if err != nil {
		return ""
	}
	return all[name].State
}

// shard returns the shard with that name.
func (c *cluster) shard(t testing.TB, name string) *localcluster.Shard {
	t.Helper()
	for _, s := range c.Shards {
		if s.Name == name {
			return s
		}
	}
	t.Fatalf("there is no shard %q", name)
	return nil
}

// query returns the single value of a query as text; "<none>" when there is no row.
func query(t testing.TB, conn *pgx.Conn, text string, args ...any) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), askLimit)
	defer cancel()
	var out *string
	err := conn.QueryRow(ctx, text, args...).Scan(&out)
	switch {
	case errors.Is(err, pgx.ErrNoRows):
		return "<none>"
	case err != nil:
		t.Fatalf("%s: %v", text, err)
	case out == nil:
		return "<null>"
	}
	return *out
}

// execute runs a statement.
func execute(t testing.TB, conn *pgx.Conn, text string, args ...any) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), askLimit)
	defer cancel()
	if _, err := conn.Exec(ctx, text, args...); err != nil {
		t.Fatalf("%s: %v", text, err)
	}
}

// shardLog is the file, in the folder log of each data directory, to which a shard logs.
const shardLog = "shard.log"

// loads counts the statements by which sidecars have read rows so far, on all shards of a cluster with logStatements.
// A statement is logged before it is carried out, and a marker that is logged later shows that everything before it is
// in the file.
func (c *cluster) loads(t testing.TB) int {
	t.Helper()
	n := 0
	for _, s := range c.Shards {
		if c.logs[s.Name] == nil {
			c.logs[s.Name] = &statements{}
		}
		n += c.logs[s.Name].read(t, s.DSN(), filepath.Join(c.Dir, s.Name, "log", shardLog))
	}
	return n
}

// rowsRead is how many rows of tables the sidecars have asked the shards for.
func (c *cluster) rowsRead(t testing.TB) int { return c.counted(t, "ringside_shard_load_keys_sum") }

// counted is the sum of a counter over all sidecars.
func (c *cluster) counted(t testing.TB, name string) (n int) {
	t.Helper()
	for _, s := range c.Sidecars {
		n += int(s.Metric(name))
	}
	return n
}

// read reads on up to a marker and returns the number of loads in the whole log.
func (l *statements) read(t testing.TB, dsn, path string) int {
	t.Helper()
	marker := fmt.Sprintf("marker-%d", rand.Int64())
	conn, err := pgx.Connect(t.Context(), dsn)
	if err != nil {
		t.Fatal(err)
	}
	execute(t, conn, "select '"+marker+"'")
	if err := conn.Close(t.Context()); err != nil {
		t.Fatal(err)
	}
	file, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	var more []byte
	rig.Await(t, "the marker in "+path, func() bool {
		if more, err = io.ReadAll(io.NewSectionReader(file, l.offset, 1<<30)); err != nil {
			t.Fatal(err)
		}
		return bytes.Contains(more, []byte(marker))
	})
	more = more[:bytes.Index(more, []byte(marker))]
	l.offset += int64(len(more))
	// PostgreSQL starts each further line of a statement with a tab.
	for line := range strings.Lines(strings.ReplaceAll(string(more), "\n\t", " ")) {
		if strings.Contains(line, "execute ") && strings.Contains(line, "row_to_json(t.*)") {
			l.loads++
		}
	}
	return l.loads
}
