package reconcile

import (
	"context"
	"log/slog"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/redis/go-redis/v9"

	"ringside/cache"
	"ringside/internal/cacheprobe"
	"ringside/internal/local/realredis"
	"ringside/internal/redisinfo"
	"ringside/internal/rig"
	"ringside/membership"
	"ringside/sidecar/internal/cacheload"
	"ringside/sidecar/topology"
)

// idleProber is the Prober of a sidecar that is no poller, in a cluster with a shard and the cache server c1.
type idleProber struct {
	*Prober
	t        *testing.T
	server   *realredis.Server
	direct   *redis.Client
	peerSays atomic.Pointer[[]string]

	mu       sync.Mutex
	readings []cacheprobe.Reading
}

func startIdleProber(t *testing.T, prepare func(*idleProber)) *idleProber {
	t.Helper()
	t.Parallel()
	p := &idleProber{t: t, server: rig.Redis(t, "--enable-debug-command", "local", "--repl-diskless-sync-delay", "0")}
	p.direct = redis.NewClient(&redis.Options{Addr: p.server.Addr()})
	t.Cleanup(func() { p.direct.Close() })
	p.peerSays.Store(&[]string{})
	p.do("SET", "rs:read", "1")
	if prepare != nil {
		prepare(p)
	}
	facts, err := cache.Examine(t.Context(), p.direct)
	rig.Must(t, err)
	c1 := topology.Cache{Name: "c1", Addr: p.server.Addr(), Weight: 1, State: topology.Active, RunID: facts.RunID, Gen: 1}
	top, err := topology.Bootstrap([]topology.Cache{c1}, []topology.Shard{{Name: "s1", DSN: "postgres://127.0.0.1:1/app", Weight: 1, MaxConnections: 64}})
	rig.Must(t, err)
	log, cfg := slog.New(slog.DiscardHandler), cache.DefaultServersConfig()
	cfg.ConnectTimeout = rig.Limit
	servers, err := cache.NewServers(cfg, prometheus.NewRegistry(), log)
	rig.Must(t, err)
	rig.Must(t, servers.Apply([]cache.ServerConfig{{Name: c1.Name, Addr: c1.Addr, RunID: c1.RunID}}))
	members := func() []membership.Member {
		return []membership.Member{{Name: "peer", State: membership.Alive, Votes: *p.peerSays.Load()}}
	}
	p.Prober = NewProber(NewHealth(rig.Limit), ProberDeps{
		Topology: &topology.Holder{}, Servers: servers, Watch: func(name string) Watcher { return servers.Watch(name) },
		Vote: func([]string) {}, Changed: func() <-chan struct{} { return nil }, OnNews: func() {},
		Keeps: func(string) bool { return false }, Load: &cacheload.Monitor{}, Reader: p, Log: log,
		Alerts: &Alerts{Members: members, Polls: func() bool { return false }},
	}, prometheus.NewRegistry())
	LimitTrust(servers.Trust, nil, top)
	p.Topology.Publish(top)
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- p.Run(ctx) }()
	t.Cleanup(func() {
		cancel()
		rig.Must(t, <-ended)
		rig.Must(t, servers.Close())
	})
	return p
}

func (p *idleProber) Keys(string) []string { return []string{"rs:read"} }

func (p *idleProber) OnReading(r cacheprobe.Reading) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.readings = append(p.readings, r)
}

// readSince returns the values of the readings that were sent after a time.
func (p *idleProber) readSince(since time.Time) (values []string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, r := range p.readings {
		if r.Sent.After(since) {
			values = append(values, r.Values...)
		}
	}
	return values
}

func (p *idleProber) do(args ...any) {
	p.t.Helper()
	rig.Must(p.t, p.direct.Do(p.t.Context(), args...).Err())
}

// probes returns how many probes the server has counted.
func (p *idleProber) probes() (full, brief int64) {
	info, err := p.direct.Info(p.t.Context(), "commandstats").Result()
	rig.Must(p.t, err)
	calls := redisinfo.Calls(info)
	return calls["rpushx"], calls["mget"] - calls["rpushx"]
}

// next waits for so many probes, and returns how many of them were full.
func (p *idleProber) next(n int64) (full int64) {
	p.t.Helper()
	fullBefore, briefBefore := p.probes()
	rig.Await(p.t, "the server is probed", func() bool {
		fullNow, briefNow := p.probes()
		full = fullNow - fullBefore
		return full+briefNow-briefBefore >= n
	})
	return full
}

func (p *idleProber) awaitBrief() {
	p.t.Helper()
	rig.Await(p.t, "the probes are brief", func() bool { return p.next(2) == 0 })
}

func (p *idleProber) await(what string, is func(Condition) bool) {
	p.t.Helper()
	rig.Await(p.t, what, func() bool { return is(p.Conditions()["c1"]) })
}

func (p *idleProber) trusts() bool { return p.Servers.Trust("c1").Allows(1, time.Now()) }

// Guards that brief probes find a change of the marker, a restart and a death with the probe that meets them.
func TestBriefProbesFindWhatFullOnesDo(t *testing.T) {
	p := startIdleProber(t, nil)
	p.awaitBrief()
	p.do("MSET", "rs:read", "2", topology.MarkerName, "other")
	changed := time.Now()
	p.next(2)
	if got := p.Statuses()["c1"].marker; got != "other" {
		t.Errorf("the marker is %q", got)
	}
	p.do("DEL", topology.MarkerName)
	p.awaitBrief()
	if got := p.readSince(changed); len(got) == 0 || slices.Contains(got, "1") {
		t.Errorf("the readings after a write are %q", got)
	}

	first := p.Statuses()["c1"].RunID
	rig.Must(t, p.server.Kill())
	p.await("the sidecar votes", func(c Condition) bool { return c.against && !c.alive })
	restarted := time.Now()
	rig.Must(t, p.server.Restart(t.Context()))
	p.await("the new process is found", func(c Condition) bool { return c.HealthyFor > 0 && c.RunID != first })
	p.next(3)
	if got := p.readSince(restarted); got != nil {
		t.Errorf("a process that the topology does not name gives the readings %q", got)
	}
}

// Guards P3 for an idle sidecar; see trust.go.
func TestBriefProbesLoseTrustInReplacedData(t *testing.T) {
	for name, commands := range map[string][][]any{
		"a replica for a moment":    {{"REPLICAOF", "127.0.0.1", "1"}, {"REPLICAOF", "NO", "ONE"}},
		"a change behind the guard": {{"DEBUG", "CHANGE-REPL-ID"}},
	} {
		t.Run(name, func(t *testing.T) {
			p := startIdleProber(t, nil)
			p.awaitBrief()
			for _, args := range commands {
				p.do(args...)
			}
			p.await("the data counts as replaced", func(c Condition) bool { return c.ReplacedGen == 1 })
			found := time.Now()
			p.next(3)
			if p.trusts() || p.readSince(found) != nil {
				t.Errorf("trusted: %v; readings: %q", p.trusts(), p.readSince(found))
			}
		})
	}
}

// Guards that the lease on a server with replicas is renewed without a full probe.
func TestBriefProbesRenewTheLeaseOfTrust(t *testing.T) {
	p := startIdleProber(t, func(p *idleProber) {
		host, port, err := net.SplitHostPort(p.server.Addr())
		rig.Must(t, err)
		rig.Redis(t, "--replicaof", host, port)
		rig.Await(t, "the replica has its data", func() bool {
			return cache.InfoNumber(p.direct.Info(t.Context(), "replication").Val(), "repl_backlog_active") > 0
		})
	})
	p.awaitBrief()
	before, _ := p.probes()
	expiry := time.Now().Add(trustLease)
	rig.Await(t, "a reading after the first lease", func() bool { return p.readSince(expiry) != nil })
	if after, _ := p.probes(); after != before || !p.Statuses()["c1"].replicated {
		t.Errorf("%d full probes; status %+v", after-before, p.Statuses()["c1"])
	}
}

func TestWhatCallsForFullProbes(t *testing.T) {
	peerSays := func(vote string) func(*idleProber) {
		return func(p *idleProber) {
			p.peerSays.Store(&[]string{vote})
			p.Alerts.OnGossip()
		}
	}
	for name, cause := range map[string]func(*idleProber){
		"a peer's vote":   peerSays("c1"),
		"a peer's alert":  peerSays(alertRemark("c1")),
		"a read of a row": func(p *idleProber) { p.trusts() },
	} {
		t.Run(name, func(t *testing.T) {
			p := startIdleProber(t, nil)
			p.awaitBrief()
			cause(p)
			if p.next(3) == 0 {
				t.Error("the probes stay brief")
			}
		})
	}
}

// Guards P3 where only the probes can show a change of role.
func TestProbesStayFullWithoutARoleGuard(t *testing.T) {
	p := startIdleProber(t, func(p *idleProber) { p.do("ACL", "SETUSER", "default", "-blpop") })
	p.next(int64(fullHold/ProbeInterval) + 3)
	if _, brief := p.probes(); brief > 0 {
		t.Errorf("%d probes were brief", brief)
	}
}

func TestProbesAreFullAfterAChange(t *testing.T) {
	first, second := &topology.Topology{}, &topology.Topology{}
	var d depth
	now := time.Now()
	for _, step := range []struct {
		what        string
		after       time.Duration
		topology    *topology.Topology
		roleChanges int
		wantBrief   bool
	}{
		{"the first probe", 0, first, 0, false},
		{"while the guard connects", ProbeInterval, first, 0, false},
		{"at rest", fullHold, first, 0, true},
		{"a new topology", ProbeInterval, second, 0, false},
		{"at rest again", fullHold, second, 0, true},
		{"a change of role", ProbeInterval, second, 1, false},
	} {
		now = now.Add(step.after)
		if got := d.mayBeBrief(step.topology, probe{began: now, roleChanges: step.roleChanges}, false); got != step.wantBrief {
			t.Errorf("%s: brief is %v", step.what, got)
		}
	}
}

func TestOnlyPollersAlert(t *testing.T) {
	well := cache.Facts{RunID: "p", ReplID: "a"}
	for name, c := range map[string]struct {
		probe probe
		want  bool
	}{
		"all is well":     {probe{byPoller: true, hasFacts: true, facts: well}, false},
		"no answer":       {probe{byPoller: true, err: context.DeadlineExceeded}, false},
		"a new process":   {probe{byPoller: true, hasFacts: true, facts: cache.Facts{RunID: "q", ReplID: "b"}}, false},
		"a new replid":    {probe{byPoller: true, hasFacts: true, facts: cache.Facts{RunID: "p", ReplID: "b"}}, true},
		"a refused write": {probe{byPoller: true, health: cache.Health{Refuses: "MISCONF"}}, true},
		"no poller":       {probe{health: cache.Health{Refuses: "MISCONF"}}, false},
	} {
		r := record{downAfter: time.Second, facts: well}
		c.probe.ended = time.Now()
		r.update(c.probe, true)
		if got := ownAlerts(map[string]Status{"c1": r.status(c.probe.ended)}, nil); (got != nil) != c.want {
			t.Errorf("%s: alerts %q", name, got)
		}
		later := probe{byPoller: true, ended: c.probe.ended.Add(fullHold)}
		if r.update(later, true); r.alert {
			t.Errorf("%s: the alert does not end", name)
		}
	}
}
