package compat

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"ringside/internal/localcluster"
)

// settings make ring changes quick, and keep a server that only waits for a busy machine from looking dead.
const settings = `view_ttl: 200ms
limits:
  cache_down_after: 30s
  connect_timeout: 5s
  reply_timeout: 20s
  shard_queue_wait: 2s
  shard_connect_timeout: 10s
  shard_read_timeout: 3s
`

// loadedUsers is how many rows the table users has at the start.
const loadedUsers = 40

// mostSidecars is how many sidecars a test may have.
const mostSidecars = 4

// A cluster is one test's own: cache servers c1 and c2, a spare one, and with a catalog the shards s1 and s2.
type cluster struct {
	*localcluster.Cluster
	catalog   bool
	format    int // of the release under test; the test uses only what that offers
	shardDSNs []string
}

// withAndWithoutCatalog runs a test for both ways in which sidecars agree on a topology.
func withAndWithoutCatalog(t *testing.T, test func(t *testing.T, catalog bool)) {
	for name, catalog := range map[string]bool{"catalog": true, "no catalog": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, catalog)
		})
	}
}

// newCluster has a release make a cluster, and returns it with its only sidecar, a1.
func newCluster(t *testing.T, release *build, catalog bool) (*cluster, *localcluster.Sidecar) {
	t.Helper()
	return newClusterFor(t, release.release, release, catalog)
}

// newClusterFor has any build make the cluster, from the configuration that a release would get.
func newClusterFor(t *testing.T, r release, b *build, catalog bool) (*cluster, *localcluster.Sidecar) {
	t.Helper()
	logFile, err := os.Create(filepath.Join(t.TempDir(), "output"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { checkOutput(t, logFile) })
	o := localcluster.DefaultOptions()
	o.Binary, o.CachesOnly, o.Config, o.Log = b.binary, !catalog, settings, logFile
	o.Caches, o.Sidecars, o.Rows = 2, 1, loadedUsers
	o.Settings = map[string]string{"fsync": "off", "full_page_writes": "off", "shared_buffers": "32MB"}
	if r.format >= 2 {
		o.Endpoint = &localcluster.Endpoint{Keys: map[string]string{"query_wait": "20s"}}
	}
	o.BasePort = reservePorts(t, o)
	started, err := localcluster.Start(t.Context(), o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := started.Stop(); err != nil {
			t.Error(err)
		}
	})
	c := &cluster{Cluster: started, catalog: catalog, format: r.format}
	for _, shard := range c.Shards {
		c.shardDSNs = append(c.shardDSNs, shard.DSN())
	}
	return c, started.Sidecars[0]
}

// reservePorts waits for a free block: with many processors, tests want more clusters at once than there are blocks.
func reservePorts(t *testing.T, o localcluster.Options) (base int) {
	t.Helper()
	var reservation io.Closer
	eventually(t, func() (err error) {
		base, reservation, err = localcluster.ReserveBase(o)
		return err
	})
	t.Cleanup(func() { _ = reservation.Close() }) // it has accepted nothing
	return base
}

// checkOutput fails if a process has crashed, and shows what the processes of a failed test printed last.
func checkOutput(t *testing.T, file *os.File) {
	printed, err := os.ReadFile(file.Name())
	if err := errors.Join(err, file.Close()); err != nil {
		t.Error(err)
	}
	for _, never := range []string{"panic:", "fatal error:"} {
		if _, rest, found := strings.Cut(string(printed), never); found {
			t.Errorf("a process printed %s%.4000s", never, rest)
		}
	}
	if t.Failed() {
		t.Logf("the processes printed:\n... %s", printed[max(0, len(printed)-12000):])
	}
}

// add starts a further sidecar, with an empty data_dir.
func (c *cluster) add(t *testing.T, b *build) *localcluster.Sidecar {
	t.Helper()
	n := len(c.Sidecars) + 1
	s := c.NewSidecar(fmt.Sprintf("a%d", n), n)
	c.Sidecars = append(c.Sidecars, s)
	c.start(t, b, s)
	return s
}

// prepare chooses the build of a sidecar's next start. All others are its seeds, since a1 may have been stopped.
func (c *cluster) prepare(b *build, s *localcluster.Sidecar) {
	s.Binary, s.Join = b.binary, nil
	for i := range mostSidecars {
		if addr := c.NewSidecar("", i+1).Gossip; addr != s.Gossip {
			s.Join = append(s.Join, addr)
		}
	}
}

// start starts sidecars with the data_dir that they have, and returns when they are ready.
func (c *cluster) start(t *testing.T, b *build, sidecars ...*localcluster.Sidecar) {
	t.Helper()
	for _, s := range sidecars {
		c.prepare(b, s)
		if err := s.Start(t.Context()); err != nil {
			t.Fatalf("%s build: %v", b.version, err)
		}
	}
}

func stop(t *testing.T, sidecars ...*localcluster.Sidecar) {
	t.Helper()
	for _, s := range sidecars {
		if err := s.Stop(); err != nil {
			t.Fatal(err)
		}
	}
}

// ask runs a command of a build against a sidecar, as an operator with the token does.
func (c *cluster) ask(t *testing.T, b *build, s *localcluster.Sidecar, args ...string) result {
	t.Helper()
	args = slices.Concat(args, []string{"--admin", s.Admin, "--timeout", waitLimit.String()})
	return b.run(t, []string{"RINGSIDE_TOKEN=" + c.Token}, args...)
}

// change has a sidecar make a change, and returns when the change is carried out.
func (c *cluster) change(t *testing.T, b *build, s *localcluster.Sidecar, args ...string) {
	t.Helper()
	if r := c.ask(t, b, s, append(args, "--wait")...); r.code != 0 {
		t.Fatalf("%s build, %q through %s: exit %d\n%s", b.version, args, s.Name, r.code, r.stderr)
	}
}

// addSpare is the command that lets the spare cache server join.
func (c *cluster) addSpare() []string {
	return []string{"cache", "add", c.Spares[0].Name, c.Spares[0].Addr()}
}

// eventually repeats check until it returns nil; at the limit the test fails with the last error.
func eventually(t *testing.T, check func() error) {
	t.Helper()
	for deadline := time.Now().Add(waitLimit); ; time.Sleep(20 * time.Millisecond) {
		err := check()
		if err == nil {
			return
		}
		if time.Now().After(deadline) {
			t.Fatalf("still after %v: %v", waitLimit, err)
		}
	}
}
