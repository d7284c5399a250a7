package compat

import (
	"bytes"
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

	"ringside/internal/childproc"
	"ringside/internal/localcluster"
)

// Guards that demo --dir goes on with the release's folder and leaves its format alone. No plain key is kept: the
// demo's cache servers keep nothing on disk, so each build also has to take in servers that were restarted.
func TestTheDemoGoesOnWithTheFolderOfTheRelease(t *testing.T) {
	forEachRelease(t, testDemo)
}

func testDemo(t *testing.T, release, present *build) {
	o := localcluster.DefaultOptions()
	o.Dir, o.Caches, o.Sidecars, o.Rows = filepath.Join(scratch, "demo-"+release.version), 2, 1, loadedUsers
	o.BasePort = reservePorts(t, o)
	t.Cleanup(func() {
		if err := os.RemoveAll(o.Dir); err != nil {
			t.Error(err)
		}
	})

	first := startDemo(t, release, o)
	stored := slices.Concat(loadedRows(), rows(1000, "release", 10))
	stored.write(t, first.sidecar)
	c := &cluster{
		Cluster: &localcluster.Cluster{Token: first.token},
		catalog: true, format: release.format, shardDSNs: first.shardDSNs,
	}
	format2 := c.storeFormat2(t, release, first.sidecar)
	release.mustRun(t, []string{"RINGSIDE_TOKEN=" + first.token},
		"cache", "drain", "c2", "--wait", "--admin", first.sidecar.Admin)
	first.stop(t)

	second := startDemo(t, present, o)
	wantKept(t, first.fields, second.fields, "demo --json .sidecars[].redis")
	stored.check(t, second.sidecar)
	stored = slices.Concat(loadedRows(), rows(1000, "present", 15))
	stored.write(t, second.sidecar)
	awaitRestartedCache(t, second.sidecar)
	format2.check(t, second.sidecar)
	format2.write(t, second.sidecar)
	newFormatCheck(t, release).check(t, second.sidecar)
	if release.format == 1 {
		const cure = "run `ringside cluster upgrade`"
		if _, err := pgconn.Connect(t.Context(), second.postgres); err == nil || !strings.Contains(err.Error(), cure) {
			t.Errorf("the SQL port of a cluster of format 1: %v", err)
		}
	}
	second.stop(t)

	third := startDemo(t, release, o)
	stored.check(t, third.sidecar)
	awaitRestartedCache(t, third.sidecar)
	format2.check(t, third.sidecar)
	format2.write(t, third.sidecar)
}

// awaitRestartedCache waits until plain keys are served again, and wants the ring that the release made.
func awaitRestartedCache(t *testing.T, s *localcluster.Sidecar) {
	t.Helper()
	plain := plainKeys("demo", "value", 2)
	eventually(t, func() error {
		if p := progressOf(t, s); p.Changing || p.Servers[0].State != "active" {
			return fmt.Errorf("c1 is not in use: %+v", p)
		}
		return nil
	})
	plain.write(t, s)
	wantRing(t, "c1=active c2=draining", s)
}

// A demo is a running ringside demo.
type demo struct {
	process   *childproc.Process
	sidecar   *localcluster.Sidecar // its name and addresses only
	token     string
	postgres  string // the DSN of its SQL endpoint
	shardDSNs []string
	fields    set // of the line that says it is ready
}

func startDemo(t *testing.T, b *build, o localcluster.Options) *demo {
	t.Helper()
	logFile, err := os.Create(filepath.Join(t.TempDir(), "output"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { checkOutput(t, logFile) })
	process, err := childproc.Start(childproc.Options{
		Path: b.binary, Log: logFile, DeathSignal: syscall.SIGTERM,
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
	line := d.readyLine(t, logFile.Name())
	ready := decode[struct {
		Sidecars []struct{ Name, Redis, Admin, Postgres string }
		Shards   []struct{ DSN string }
		Token    string
	}](t, line)
	s := ready.Sidecars[0]
	d.sidecar, d.token = &localcluster.Sidecar{Name: s.Name, Redis: s.Redis, Admin: s.Admin}, ready.Token
	d.postgres = s.Postgres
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

func (d *demo) readyLine(t *testing.T, logFile string) (ready []byte) {
	t.Helper()
	eventually(t, func() error {
		if !d.process.Running() {
			t.Fatalf("the demo has ended: %v", d.process.Err())
		}
		printed, err := os.ReadFile(logFile)
		for ready = range bytes.Lines(printed) {
			if bytes.HasPrefix(ready, []byte("{")) && bytes.HasSuffix(ready, []byte("}\n")) {
				return nil
			}
		}
		return errors.Join(errors.New("the demo is not ready"), err)
	})
	return ready
}

func (d *demo) stop(t *testing.T) {
	t.Helper()
	if err := d.process.Stop(syscall.SIGTERM, waitLimit); err != nil {
		t.Fatal(err)
	}
	if err := d.process.Err(); err != nil {
		t.Error(err)
	}
}
