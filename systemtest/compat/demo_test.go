package compat

import (
	"errors"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/local/childproc"
	"ringside/internal/local/localcluster"
	"ringside/internal/local/realpg"
	"ringside/internal/rig"
)

// Guards that demo --dir goes on with the release's folder. No plain key is kept: the demo's cache servers keep nothing
// on disk, so the present build also has to take in servers that were restarted.
func TestTheDemoGoesOnWithTheFolderOfTheRelease(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	for _, r := range releases { // one at a time: between two starts a demo's ports look free
		t.Run(r.name(), func(t *testing.T) { testDemo(t, r) })
	}
}

func testDemo(t *testing.T, r release) {
	release, present := builds(t, r)
	o := localcluster.DefaultOptions()
	// The cluster stays empty. The demo uses its log and its directory, which PostgreSQL can enter as another user.
	c := &cluster{Cluster: rig.NewCluster(t, rig.Plan{}), catalog: true, format: release.format}
	o.Dir, o.Caches, o.Sidecars, o.Rows = filepath.Join(c.Dir, "demo"), 2, 1, loadedUsers
	o.BasePort = rig.BasePort(t)

	first := c.startDemo(t, release, o)
	awaitServers(t, first.sidecar)
	stored := slices.Concat(loadedRows(), rows(1000, "release", 10))
	stored.write(t, first.sidecar)
	c.Token, c.shardDSNs = first.token, first.shardDSNs
	format2 := c.storeFormat2(t, release, first.sidecar)
	c.change(t, release, first.sidecar, "cache", "drain", "c2")
	first.stop(t)

	second := c.startDemo(t, present, o)
	wantKept(t, first.fields, second.fields, "demo --json .sidecars[].redis")
	stored.check(t, second.sidecar)
	stored = slices.Concat(loadedRows(), rows(1000, "present", 15))
	stored.write(t, second.sidecar)
	awaitRestartedCache(t, second.sidecar)
	format2.check(t, second.sidecar)
	format2.write(t, second.sidecar)
	if release.format == 1 {
		const cure = "run `ringside cluster upgrade`"
		if _, err := pgconn.Connect(t.Context(), second.postgres); err == nil || !strings.Contains(err.Error(), cure) {
			t.Errorf("the SQL port of a cluster of format 1: %v", err)
		}
	}
	stored.check(t, second.sidecar)
}

// awaitRestartedCache waits until plain keys are served again, and wants the ring that the release made.
func awaitRestartedCache(t *testing.T, s *rig.Sidecar) {
	t.Helper()
	awaitServers(t, s)
	s.AwaitReply(rig.NilReply, "GET", "absent")
	rig.Eventually(t, func() error {
		if p := progressOf(t, s); p.Changing || p.Servers[0].State != "active" {
			return fmt.Errorf("c1 is not in use: %+v", p)
		}
		return nil
	})
	plainKeys("demo", "value", 2).write(t, s)
	wantRing(t, "c1=active c2=draining", s)
}

// A demo is a running ringside demo.
type demo struct {
	process   *childproc.Process
	sidecar   *rig.Sidecar // its name and addresses only
	token     string
	postgres  string // the DSN of its SQL endpoint
	shardDSNs []string
	fields    set // of the line that says it is ready
}

func (c *cluster) startDemo(t *testing.T, b *build, o localcluster.Options) *demo {
	t.Helper()
	// Both builds open the same data, so they need the same PostgreSQL. The first release looks only in PATH.
	env := os.Environ()
	if dir := os.Getenv(realpg.BinVar); dir != "" {
		env = append(env, "PATH="+dir+string(filepath.ListSeparator)+os.Getenv("PATH"))
	}
	earlier := len(c.Log.Of("demo"))
	process, err := childproc.Start(childproc.Options{
		Path: b.binary, Env: env, Log: c.Log.Writer("demo"), DeathSignal: syscall.SIGTERM,
		Args: []string{
			"demo", "--json", "--dir", o.Dir, "--base-port", strconv.Itoa(o.BasePort), "--rows", strconv.Itoa(o.Rows),
			"--caches", strconv.Itoa(o.Caches), "--sidecars", strconv.Itoa(o.Sidecars),
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	d := &demo{process: process, fields: set{}}
	t.Cleanup(func() { d.stop(t) })
	line := d.readyLine(t, func() string { return c.Log.Of("demo")[earlier:] })
	ready := rig.Decode[struct {
		Sidecars []struct{ Name, Redis, Admin, Postgres string }
		Shards   []struct{ DSN string }
		Token    string
	}](t, line)
	s := ready.Sidecars[0]
	d.sidecar = &rig.Sidecar{
		Sidecar:     &localcluster.Sidecar{Name: s.Name, Redis: s.Redis, Admin: s.Admin},
		RedisClient: rig.DialRedis(t, s.Redis, 0),
	}
	d.token, d.postgres = ready.Token, s.Postgres
	endpoint, err := url.Parse(s.Postgres)
	if err != nil {
		t.Fatal(err)
	}
	d.sidecar.Postgres, d.sidecar.Endpoint = endpoint.Host, &localcluster.Endpoint{}
	for _, shard := range ready.Shards {
		d.shardDSNs = append(d.shardDSNs, shard.DSN)
	}
	addPaths(t, d.fields, "demo --json ", line)
	return d
}

func (d *demo) readyLine(t *testing.T, printed func() string) (ready string) {
	t.Helper()
	rig.Eventually(t, func() error {
		if !d.process.Running() {
			t.Fatalf("the demo has ended: %v", d.process.Err())
		}
		for ready = range strings.Lines(printed()) {
			if strings.HasPrefix(ready, "{") && strings.HasSuffix(ready, "}\n") {
				return nil
			}
		}
		return errors.New("the demo is not ready")
	})
	return ready
}

func (d *demo) stop(t *testing.T) {
	t.Helper()
	if err := d.process.Stop(syscall.SIGTERM, rig.Limit); err != nil {
		t.Fatal(err)
	}
	if err := d.process.Err(); err != nil {
		t.Error(err)
	}
}
