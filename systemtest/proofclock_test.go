package systemtest

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"ringside/internal/local/localcluster"
	"ringside/internal/rig"
)

// clockStep is by how much a clock is wrong: more than anything lives, and so much that the machine's time can be told from a wrong one.
const clockStep = 24 * time.Hour

// byTheMachine is what the machine's clock showed when one that may be wrong by whole steps showed at, within the last hours.
func byTheMachine(at time.Time) time.Time { return at.Add(time.Since(at).Round(clockStep)) }

// clocks gives each server and sidecar of a proof a wall clock of its own: see testdata/clock. The machine's is left alone. Linux only.
type clocks struct {
	dir     string
	names   []string
	program string // with the points of failure, and such a clock
}

// newClocks builds what that takes, which is all of the program anew. Servers that the test starts afterwards have their clocks.
func newClocks(t *testing.T) *clocks {
	t.Helper()
	dir, err := os.MkdirTemp("", "ringside-clocks-") // PostgreSQL may be another user's, who does not get into t.TempDir
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) }) // it is among the temporary ones
	k := &clocks{dir: dir, names: []string{"a1", "a2", "a3", "c1", "c2", "c3", "s1", "s2"}, program: filepath.Join(dir, "ringside")}
	preload, overlay := filepath.Join(dir, "preload.so"), filepath.Join(dir, "overlay.json")
	err = errors.Join(os.Chmod(dir, 0o755), writeOverlay(overlay))
	for _, name := range k.names {
		err = errors.Join(err, k.set(name, 0))
	}
	if err != nil {
		t.Fatal(err)
	}
	for _, args := range [][]string{
		{"cc", "-O2", "-shared", "-fPIC", "-o", preload, "testdata/clock/preload.c", "-ldl"},
		{"go", "build", "-tags", "failpoint", "-overlay", overlay, "-o", k.program, "ringside/cmd/ringside"},
	} {
		rig.Command{Timeout: 30 * time.Minute}.Run(t, args...).Succeeds()
	}
	t.Setenv("LD_PRELOAD", preload)
	t.Setenv("RINGSIDE_CLOCKS", dir)
	return k
}

// writeOverlay writes what has go build add the step in time.Now.
func writeOverlay(path string) error {
	out, err := exec.Command("go", "list", "-f", "{{.Dir}}", "time").Output()
	if err != nil {
		return err
	}
	dir := strings.TrimSpace(string(out))
	source, err := os.ReadFile(filepath.Join(dir, "time.go"))
	if err != nil {
		return err
	}
	const read = "sec, nsec, mono := runtimeNow()" // should a later Go say it otherwise, mustStep fails
	stepping := strings.Replace(string(source), read, read+"; sec += ahead.Load()", 1)
	overlay, err := json.Marshal(map[string]map[string]string{"Replace": {
		filepath.Join(dir, "time.go"): path + ".go", filepath.Join(dir, "ahead.go"): "testdata/clock/ahead.go",
	}})
	return errors.Join(err, os.WriteFile(path+".go", []byte(stepping), 0o600), os.WriteFile(path, overlay, 0o600))
}

// fit gives the sidecars of a cluster their clocks.
func (k *clocks) fit(o *localcluster.Options) {
	env := o.Env
	o.Binary = k.program
	o.Env = func(c *localcluster.Cluster, sidecar string) []string {
		return append(env(c, sidecar), "RINGSIDE_CLOCK="+filepath.Join(k.dir, sidecar))
	}
}

// set has a clock be ahead of the machine's by so much, at once.
func (k *clocks) set(name string, ahead time.Duration) error {
	file, err := os.OpenFile(filepath.Join(k.dir, name), os.O_WRONLY|os.O_CREATE, 0o644) // not truncated: it is mapped
	if err != nil {
		return err
	}
	return errors.Join(binary.Write(file, binary.NativeEndian, int64(ahead/time.Second)), file.Close())
}

// mustStep fails unless each kind of process goes by its clock.
func (k *clocks) mustStep(t *testing.T, c *cluster) {
	t.Helper()
	byTIME := func(addr string) (time.Time, error) {
		client := redis.NewClient(&redis.Options{Addr: addr})
		defer client.Close()
		return client.Time(t.Context()).Result()
	}
	for name, ask := range map[string]func() (time.Time, error){
		c.Sidecars[0].Name: func() (time.Time, error) { return byTIME(c.Sidecars[0].Redis) },
		c.Caches[0].Name:   func() (time.Time, error) { return byTIME(c.Caches[0].Addr()) },
		c.Shards[0].Name: func() (now time.Time, err error) {
			err = rig.Connect(t, c.Shards[0].DSN()).QueryRow(t.Context(), "select clock_timestamp()").Scan(&now)
			return now, err
		},
	} {
		for _, ahead := range []time.Duration{-clockStep, 0} {
			if err := k.set(name, ahead); err != nil {
				t.Fatal(err)
			}
			if now, err := ask(); err != nil || time.Until(now).Round(time.Minute) != ahead {
				t.Fatalf("the clock of %s is to be %v ahead, and shows %v, %v", name, ahead, now, err)
			}
		}
	}
}

// step is a lane: a clock is set wrong, and right again.
func (k *clocks) step(s *schedule, rnd *rand.Rand) (string, error) {
	name, ahead := k.names[rnd.IntN(len(k.names))], time.Duration(2*rnd.IntN(2)-1)*clockStep
	what := fmt.Sprintf("a clock steps, and back: that of %s by %v", name, ahead)
	if err := k.set(name, ahead); err != nil {
		return what, err
	}
	s.pause(between(rnd, 200*time.Millisecond, 8*time.Second))
	return what, k.set(name, 0)
}
