package servers

import (
	"os"
	"path/filepath"
	"strconv"
	"testing"
	"time"

	"ringside/internal/rig"
)

// These tests guard P9 and P3: a server that has lost nothing is not emptied, and rows are never stale meanwhile.

// beyondSilence is longer than a silent disposable server keeps its share: 7 s, and about 2 s for a probe, the vote and
// the last look. A fault that lasts so long shows that the server was spared for the right reason.
const beyondSilence = 12 * time.Second

// An outage is a cluster with rows under load. Its server c1 is about to fail.
type outage struct {
	*cluster
	servers []*server
	app     *application
	rows    *rowLoad
}

func (r *fixture) startOutage(p rig.Plan, servers ...*server) *outage {
	r.Helper()
	c := r.start(r.withRows(p), 2)
	return &outage{cluster: c, servers: servers, app: c.startApplication(servers[0]), rows: c.startRowLoad(servers...)}
}

func (o *outage) check() {
	o.r.Helper()
	o.app.check()
	o.rows.check(o.servers...)
}

func TestAPausedKeepServerLosesNothing(t *testing.T) {
	eachCase(t, map[string]time.Duration{"5s": 5 * time.Second, "12s": beyondSilence}, func(r *fixture, pause time.Duration) {
		rig.SoakIf(r, pause == beyondSilence)
		servers := r.newServers(3)
		p := impatientPlan(servers...)
		p.Config = "plain_keys: keep"
		o := r.startOutage(withErrorReplies(p), servers...)

		rig.Must(r, servers[0].Pause())
		over := time.After(pause)
		o.awaitState("c1", "down")
		o.rows.writeCold()
		o.rows.awaitCached(servers[1:]...)
		o.app.onVictim.wantCacheDown(o.sidecars[1].endpoint, "c1")
		o.app.sessions.without(o.app.onVictim).want(o.first().endpoint)
		<-over
		rig.Must(r, servers[0].Resume())
		o.check()
	})
}

// busyScript keeps its server busy for ARGV[1] seconds.
const busyScript = `
local function now() local t = redis.call('TIME') return t[1] + t[2] / 1e6 end
local stop = now() + ARGV[1]
while now() < stop do end
return 1`

func TestALongScriptLosesNothing(t *testing.T) {
	rig.Soak(t)
	cases := map[string]rig.Limits{"defaults": nil, "cache_down_after 60s": {"cache_down_after": "60s"}}
	eachCase(t, cases, func(r *fixture, limits rig.Limits) {
		servers := r.newServers(3)
		p := impatientPlan(servers...)
		p.Limits = p.Limits.With(limits)
		o := r.startOutage(p, servers...)
		o.awaitMode("c1", "disposable")

		// The sidecar gives the reply up after reply_timeout, so the reply shows nothing.
		o.first().try(command{"EVAL", busyScript, "1", o.app.lock, "8"})
		o.rows.writeCold()
		servers[0].awaitReply("PONG", "PING")
		o.check()
	})
}

func TestPausedWritesLoseNothing(t *testing.T) {
	rig.Soak(t)
	r := newFixture(t)
	servers := r.newServers(3)
	o := r.startOutage(impatientPlan(servers...), servers...)
	o.awaitMode("c1", "disposable")

	servers[0].do("CLIENT", "PAUSE", strconv.FormatInt(beyondSilence.Milliseconds(), 10), "WRITE")
	o.rows.writeCold()
	servers[0].do("DEL", "waits-for-the-end-of-the-pause")
	o.check()
}

func TestAFullServerLosesNothing(t *testing.T) {
	rig.Soak(t)
	eachCase(t, map[string]time.Duration{"3s": 3 * time.Second, "12s": beyondSilence}, func(r *fixture, full time.Duration) {
		servers := r.newServers(3)
		o := r.startOutage(impatientPlan(servers...), servers...)
		o.awaitMode("c1", "disposable")

		servers[0].do("CONFIG", "SET", "maxmemory", "1")
		over := time.After(full)
		o.rows.writeCold()
		<-over
		o.app.sessions.want(o.first().endpoint) // a full Redis serves reads
		servers[0].do("CONFIG", "SET", "maxmemory", "0")
		o.check()
	})
}

func TestAFailedSaveLosesNothing(t *testing.T) {
	rig.Soak(t)
	r := newFixture(t)
	servers := r.newServers(3)
	o := r.startOutage(impatientPlan(servers...), servers...)
	o.awaitMode("c1", "disposable")

	// Redis cannot rename its file to a folder, whichever user it runs as.
	obstacle := filepath.Join(servers[0].dir, "dump.rdb")
	rig.Must(r, os.Mkdir(obstacle, 0o700))
	servers[0].doAll([]command{{"CONFIG", "SET", "save", "3600 1"}, {"BGSAVE"}})
	servers[0].awaitInfo("persistence", "rdb_last_bgsave_status", "err")
	over := time.After(beyondSilence)
	o.first().awaitProblem("c1", "MISCONF")
	o.rows.writeCold()
	o.rows.awaitCached(servers[1:]...)
	<-over
	o.app.sessions.want(o.first().endpoint)
	rig.Must(r, os.Remove(obstacle))
	servers[0].do("SAVE")
	o.check()
}

func TestARestartWithAOFLosesNothing(t *testing.T) {
	rig.Soak(t)
	type restart struct {
		others int
		slow   bool
	}
	cases := map[string]restart{"at once": {2, false}, "after it went down": {2, true}, "the only server": {0, false}}
	eachCase(t, cases, func(r *fixture, c restart) {
		servers := append([]*server{r.newServer(withAOF...)}, r.newServers(c.others)...)
		o := r.startOutage(withErrorReplies(impatientPlan(servers...)), servers...)

		servers[0].shutDown()
		if c.slow {
			o.awaitState("c1", "down")
			o.app.onVictim.wantCacheDown(o.first().endpoint, "c1")
		}
		o.rows.writeCold() // the copies in the AOF are stale now
		servers[0].restart()
		o.check()
	})
}

func TestAFailoverBehindOneAddressLosesNothing(t *testing.T) {
	eachCase(t, map[string]bool{"connections are cut": true, "connections stay": false}, func(r *fixture, cut bool) {
		rig.SoakIf(r, !cut)
		servers, replica := r.newServers(3), r.newServer()
		primary := servers[0]
		replica.follow(primary)
		address, p := rig.NewRelay(r, primary.addr, nil), impatientPlan(servers...)
		p.Caches[0].Addr = address.Addr()
		o := r.startOutage(p, servers...)

		primary.do("FAILOVER")
		replica.awaitInfo("replication", "role", "master")
		if address.MoveTo(replica.addr); cut {
			address.Cut()
		}
		o.rows.writeCold()
		o.servers[0] = replica
		o.check()

		o.app.onVictim.want(primary.endpoint)
		after := sessions("v2").write(o.sidecars[1].endpoint)
		after.on(replica).want(replica.endpoint)
		after.want(o.first().endpoint)
	})
}
