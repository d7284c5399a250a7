package keys

import (
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/redis/go-redis/v9"

	"ringside/internal/failpoint"
	"ringside/internal/rig"
)

// copyKey holds the copy of the topology on a cache server.
const copyKey = "rs:copy:topology"

// A rollout is a cluster without a catalog, whose sidecars are replaced by others with the first day's file and an
// empty data_dir. The file lists c1 to c3, and c4 is a spare.
type rollout struct {
	*cluster
	orders string // the sidecars' file of failpoints
	// data is what was written to each of databases, and kept is what of it was not deleted since.
	data, kept dataset
	databases  []int
}

// newRollout starts only the cache servers.
func newRollout(t *testing.T, redisArgs ...string) *rollout {
	t.Helper()
	c := newCluster(t, layout{servers: 3, spares: 1, redisArgs: redisArgs})
	p := &rollout{cluster: c, orders: filepath.Join(t.TempDir(), "orders"), databases: []int{0}}
	plan := rig.Plan{Limits: rig.Patient(), Env: []string{failpoint.Environment + "=" + p.orders}}
	for _, s := range c.servers[:3] {
		plan.Caches = append(plan.Caches, rig.Cache{Addr: s.relay.Addr()})
	}
	c.Cluster = rig.NewCluster(t, plan)
	return p
}

// launch starts n sidecars at once, and returns when they are ready.
func (p *rollout) launch(n int) {
	p.t.Helper()
	var added []*rig.Sidecar
	for range n {
		added = append(added, p.Add())
	}
	for _, s := range added {
		rig.Must(p.t, s.Launch())
	}
	for _, s := range added {
		rig.Must(p.t, s.AwaitReady(p.t.Context()))
	}
	p.asked = added[0]
}

// begin starts the first sidecars, and writes the data.
func (p *rollout) begin(sidecars int) *rollout {
	p.t.Helper()
	p.launch(sidecars)
	p.AwaitMembers()
	return p.write()
}

// beginFailing is begin with one sidecar that has failpoints.
func (p *rollout) beginFailing() *rollout {
	p.t.Helper()
	p.order(failpoint.Orders{})
	p.asked = p.Add()
	p.asked.Binary = rig.FailingProgram(p.t)
	p.asked.MustStart()
	return p.write()
}

func (p *rollout) write() *rollout {
	p.t.Helper()
	p.awaitRest()
	for _, db := range p.databases {
		p.data = fill(p.t, p.database(db), 1500, 0)
	}
	p.kept = p.data
	return p
}

func (p *rollout) order(orders failpoint.Orders) {
	p.t.Helper()
	text, err := json.Marshal(orders)
	rig.Must(p.t, errors.Join(err, os.WriteFile(p.orders+".next", text, 0o600), os.Rename(p.orders+".next", p.orders)))
}

// holdAt begins a change, and returns when one of its drivers waits at the point.
func (p *rollout) holdAt(point failpoint.Point, command string) {
	p.t.Helper()
	p.orderHold(point)
	p.run(command)
	p.awaitFile(failpoint.Held, string(point))
}

// orderHold returns when the sidecar knows that it is to wait at the point.
func (p *rollout) orderHold(point failpoint.Point) {
	p.t.Helper()
	p.order(failpoint.Orders{Number: 1, At: map[failpoint.Point]failpoint.Order{point: {Hold: true}}})
	p.awaitFile(failpoint.Seen, "1")
}

func (p *rollout) awaitFile(suffix, content string) {
	p.t.Helper()
	rig.Await(p.t, "the sidecar reports "+content, func() bool {
		text, _ := os.ReadFile(p.orders + suffix) // it may not be there yet
		return string(text) == content
	})
}

// run runs a command, in which SPARE stands for the address of c4.
func (p *rollout) run(command string) {
	p.t.Helper()
	p.asked.Run(strings.Fields(strings.ReplaceAll(command, "SPARE", p.server("c4").relay.Addr()))...).Succeeds()
}

// change runs commands, and waits for the end of each.
func (p *rollout) change(commands ...string) {
	p.t.Helper()
	for _, command := range commands {
		p.run(command)
		p.awaitRest()
	}
}

// deleteSome deletes every tenth of the keys that are left.
func (p *rollout) deleteSome() {
	p.t.Helper()
	doomed := dataset{}
	for keys := range slices.Chunk(p.kept.keys(), 10) {
		doomed[keys[0]] = ""
	}
	for _, db := range p.databases {
		doomed.each(p.t, p.database(db), func(pipe redis.Pipeliner, key string) { pipe.Del(p.t.Context(), key) })
	}
	p.kept = p.kept.without(doomed.keys())
}

func (p *rollout) killAll() {
	p.t.Helper()
	for _, s := range p.Running() {
		rig.Must(p.t, s.Kill())
	}
}

// replace kills all sidecars and starts n others, which must have all keys as soon as they are ready.
func (p *rollout) replace(n int) {
	p.t.Helper()
	p.killAll()
	p.launch(n)
	p.wantData()
}

// wantData checks through each sidecar that every key is found, and none that was deleted.
func (p *rollout) wantData() {
	p.t.Helper()
	for _, s := range p.Running() {
		for _, db := range p.databases {
			found := p.data.found(p.t, rig.DialRedis(p.t, s.Redis, db).Client)
			wantSameKeys(p.t, "GET through "+s.Name, found, p.kept.keys())
		}
	}
}

// dump returns a key of a server in the form that restore takes.
func (s *server) dump(key string) string {
	s.t.Helper()
	payload, err := s.direct.Dump(s.t.Context(), key).Result()
	rig.Must(s.t, err)
	return payload
}

func (s *server) restore(key, payload string) {
	s.t.Helper()
	rig.Must(s.t, s.direct.RestoreReplace(s.t.Context(), key, 0, payload).Err())
}

// evict deletes keys, as the server's own eviction would.
func (s *server) evict(keys ...string) {
	s.t.Helper()
	rig.Must(s.t, s.direct.Del(s.t.Context(), keys...).Err())
}

// awaitRecords returns when the servers have a marker and a copy.
func (p *rollout) awaitRecords(servers ...*server) {
	p.t.Helper()
	for _, s := range servers {
		rig.Await(p.t, s.name+" has its marker and its copy", func() bool {
			return s.direct.Exists(p.t.Context(), "rs:ring", copyKey).Val() == 2
		})
	}
}
