package servers

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"ringside/internal/failpoint"
	"ringside/internal/rig"
)

// These tests guard P11 for plain keys: a hand-over deletes a key from its old server only when the new one's replicas
// have it.

const (
	waitsForReplicas = "waiting for its replicas"
	replicasKey      = "rs:copy:replicas"
)

// A handoverTrial is two sidecars with failpoints. c1 has replicas and a Sentinel, and c2 has neither.
type handoverTrial struct {
	*cluster
	set        *replicaSet
	other      *server    // c2
	toSentinel *rig.Relay // of the sidecars
	orders     string     // their file of failpoints
	keys       keySet
	db         string // of the keys
}

func (r *fixture) startHandoverTrial(replicas int, format1 bool) *handoverTrial {
	r.Helper()
	h := &handoverTrial{
		set: r.newReplicaSet(1+replicas, 1).startSentinels(), other: r.newServer(stock...),
		orders: filepath.Join(r.TempDir(), "orders"), keys: newKeySet("old", 2000, "v1"), db: "0",
	}
	if format1 { // a new sidecar takes the format from the markers
		h.set.primary.do("SET", "rs:ring", "1")
		h.other.do("SET", "rs:ring", "1")
	}
	sentinel := h.set.sentinels[0].addr
	h.toSentinel = rig.NewRelay(r, sentinel, nil)
	p := h.set.plan()
	p.Caches[0].Keys[0] = strings.Replace(p.Caches[0].Keys[0], sentinel, h.toSentinel.Addr(), 1)
	p.Caches = append(p.Caches, rig.Cache{Addr: h.other.addr})
	p.Program, p.Env = rig.FailingProgram(r), []string{failpoint.Environment + "=" + h.orders}
	h.cluster = r.newCluster("a", p)
	h.holdAt()
	h.add().start()
	h.add().start()
	h.AwaitMembers()
	h.awaitRest()
	rig.Must(r, equal(h.first().clusterID() == "", format1))
	h.keys.write(h.first().endpoint)
	h.set.primary.awaitReply(fmt.Sprint(replicas), "GET", replicasKey)
	return h
}

// holdAt makes the drivers wait at these points, and lets those go that wait.
func (h *handoverTrial) holdAt(points ...failpoint.Point) {
	h.r.Helper()
	orders := failpoint.Orders{At: map[failpoint.Point]failpoint.Order{}}
	for _, p := range points {
		orders.At[p] = failpoint.Order{Hold: true}
	}
	text, err := json.Marshal(orders)
	rig.Must(h.r, errors.Join(err, os.WriteFile(h.orders+".next", text, 0o600), os.Rename(h.orders+".next", h.orders)))
}

func (h *handoverTrial) awaitHeld() {
	h.r.Helper()
	rig.Eventually(h.r, func() error {
		_, err := os.Stat(h.orders + failpoint.Held)
		return err
	})
}

// awaitRest is awaitWell and awaitNoChange for any format, and for drained servers.
func (h *handoverTrial) awaitRest() {
	h.r.Helper()
	h.await(func(p progress) error {
		unwell := func(s serverProgress) bool { return !s.Well || s.State == "joining" || s.State == "down" }
		if p.Changing || len(p.Problems) > 0 || slices.ContainsFunc(p.Servers, unwell) {
			return fmt.Errorf("not at rest: %+v", p)
		}
		return nil
	})
}

// awaitStandstill returns when the change has ended, or every sidecar says that it waits for replicas.
func (h *handoverTrial) awaitStandstill() {
	h.r.Helper()
	h.await(func(p progress) error {
		if p.Changing && !strings.Contains(p.Summary, waitsForReplicas) {
			return errors.New(p.Summary)
		}
		return nil
	})
}

// follow lets the sidecars hear of a failover, and gives the new primary its replica.
func (h *handoverTrial) follow(p promotion) {
	h.r.Helper()
	h.toSentinel.Heal()
	runID := h.set.primary.info("server", "run_id")
	rig.Await(h.r, "the sidecars have followed", func() bool {
		now, err := h.first().progress()
		unused := err == nil && !now.Changing && now.server("c1").State == "draining"
		return unused || strings.HasSuffix(h.set.primary.do("GET", "rs:ready"), runID)
	})
	h.set.rejoin(p.former)
}

// check fails unless each key has its value, and the servers hold neither a second copy nor a ledger.
func (h *handoverTrial) check(more ...*server) {
	h.r.Helper()
	h.awaitRest()
	use := command{"SELECT", h.db}
	for _, s := range h.sidecars {
		h.keys.wantAfterOutage(s.endpoint)
		h.keys.judge(s.endpoint, s.try(append([]command{use}, h.keys.reads()...)...)[1:], h.keys.isValue)
	}
	stored := 0
	for _, s := range append(more, h.set.primary, h.other) {
		stored += len(strings.Fields(s.doAll([]command{use, {"KEYS", "old:*"}})[1]))
		s.want("", "KEYS", "rs:copied:*")
	}
	rig.Must(h.r, equal(stored, len(h.keys.names)))
}

// prepare does what has to precede a change. It returns the change's command, and the server that it adds.
func (h *handoverTrial) prepare(change string) (args []string, added []*server) {
	h.r.Helper()
	s, args := h.first(), strings.Fields(change)
	switch change {
	case "cache add c3":
		added = []*server{h.r.newServer(stock...)}
		args = append(args, added[0].addr)
	case "cache add c1":
		s.change("drain", "c1")
		s.change("remove", "c1")
	case "database spread 0":
		s.MustRun("database", "move", "0", "--to", "c2", "--wait")
	case "database move 1 --to c1", "database move 1 --to c2":
		from := map[string]string{"c1": "c2", "c2": "c1"}[args[4]]
		s.MustRun("database", "move", "1", "--to", from, "--wait")
		h.db = "1"
		writes := []command{{"SELECT", h.db}}
		for _, name := range h.keys.names {
			writes = append(writes, command{"SET", name, h.keys.valueOf(name)})
		}
		s.doAll(writes)
	}
	h.awaitRest()
	return args, added
}

// A failoverCase is one failover of c1 during a change.
type failoverCase struct {
	at      failpoint.Point
	change  string
	format1 bool
	// killed: the former primary dies. Otherwise it takes writes until the driver can get no further.
	killed bool
}

// failoverCases has each step on each side. The kinds of change take turns.
func failoverCases() map[string]failoverCase {
	changes := map[string][]string{ // by the side of c1; format 1 has the first two
		"destination": {
			"cache drain c2", "cache weight c1 4", "database move 0 --to c1", "database move 1 --to c1",
			"cache add c1", "database spread 0",
		},
		"source": {
			"cache drain c1", "cache weight c2 4", "database move 0 --to c2", "database move 1 --to c2", "cache add c3",
		},
	}
	steps := []failpoint.Point{
		failpoint.KeysOpen, failpoint.KeysCopied, failpoint.KeysHeld, failpoint.KeysExact, failpoint.KeysSealed,
		failpoint.KeysSwitched, failpoint.KeysDeleting, failpoint.KeysDeleted,
	}
	cases := map[string]failoverCase{}
	for side, kinds := range changes {
		for i, at := range steps {
			name := fmt.Sprintf("%s, %s", side, at)
			cases[name] = failoverCase{at: at, change: kinds[(i+2)%len(kinds)]}
			cases[name+", killed"] = failoverCase{at: at, change: kinds[i%len(kinds)], killed: true}
			if at != failpoint.KeysExact && at != failpoint.KeysSealed {
				cases[name+", format 1"] = failoverCase{at: at, change: kinds[i%2], format1: true}
			}
		}
	}
	return cases
}

func TestAFailoverDuringAHandOverLosesNoOldKey(t *testing.T) {
	cases := failoverCases()
	eachCase(t, cases, func(r *fixture, c failoverCase) {
		rig.SoakIf(r, c != cases["destination, keys open"])
		r.Log(c.change)
		h := r.startHandoverTrial(1, c.format1)
		args, added := h.prepare(c.change)
		h.holdAt(c.at)
		h.set.awaitReady()
		h.first().MustRun(args...)
		h.awaitHeld()

		h.toSentinel.Refuse()
		p := h.set.switchOver(0)
		if c.killed {
			rig.Must(r, p.former.Kill())
		}
		h.holdAt()
		if !c.killed {
			h.awaitStandstill()
		}
		h.follow(p)
		h.check(added...)
	})
}

// cutLink keeps a replica from its primary until the returned function is called.
func (s *server) cutLink() (heal func()) {
	s.r.Helper()
	s.do("CONFIG", "SET", "masteruser", "nobody", "masterauth", "wrong")
	s.do("CLIENT", "KILL", "TYPE", "master")
	return func() { s.do("CONFIG", "SET", "masteruser", "", "masterauth", "") }
}

// The replica that Sentinel promotes is the one whose link was down before the change began.
func TestAHandOverWaitsForAReplicaWhoseLinkIsDown(t *testing.T) {
	rig.Soak(t)
	eachCase(t, map[string]int{"the only one": 1, "one of two": 2}, func(r *fixture, replicas int) {
		h := r.startHandoverTrial(replicas, false)
		behind := h.set.servers[1]
		behind.do("CONFIG", "SET", "replica-priority", "1")
		h.set.awaitReady()
		heal := behind.cutLink()

		h.first().MustRun("database", "move", "0", "--to", "c1")
		for _, s := range h.sidecars {
			s.awaitProblem("hand-over from c2", "c1", "replicas")
			h.keys.want(s.endpoint)
		}
		p := h.set.killPrimary()
		rig.Must(r, equal(h.set.primary, behind))
		heal()
		h.follow(p)
		h.check()
	})
}

// The way back of a cancelled change waits too, until the operator gives the replica up as status says.
func TestTheWayBackWaitsUntilAReplicaIsGivenUp(t *testing.T) {
	rig.Soak(t)
	h := newFixture(t).startHandoverTrial(1, false)
	s := h.first()
	h.holdAt(failpoint.KeysSwitched)
	h.set.awaitReady()
	s.MustRun("cache", "drain", "c1")
	h.awaitHeld()
	rig.Must(t, h.set.servers[1].Kill())
	s.MustRun("cache", "cancel")
	h.holdAt()

	const cure = "SET " + replicasKey + " 0 EX 3600"
	s.awaitStatus("hand-over from c2", waitsForReplicas, cure)
	h.keys.want(h.other.endpoint)
	h.set.primary.do(strings.Fields(cure)...)
	h.check()
	h.keys.on(h.set.primary)
}

func TestAnAdoptionNeedsTheOwnersReplicas(t *testing.T) {
	rig.Soak(t)
	r := newFixture(t)
	set, used := r.newReplicaSet(2, 0), r.newServer()
	keys := used.fill()
	heal := set.servers[1].cutLink()
	s := r.newCluster("a", planOf(set.primary, used)).add().start()
	s.wantRefused(waitsForReplicas, "adopt")
	keys.want(used.endpoint)

	heal()
	set.servers[1].awaitReplicated(set.primary)
	s.MustRun("cache", "adopt")
	keys.on(set.primary).want(set.servers[1].endpoint)
	keys.want(s.endpoint)
}
