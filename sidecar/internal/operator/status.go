package operator

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"ringside/internal/each"
	"ringside/membership"
	"ringside/shard/origin"
	"ringside/sidecar/admin"
	"ringside/sidecar/internal/feed"
	"ringside/sidecar/internal/peers"
	"ringside/sidecar/topology"
)

const (
	// statusWithin bounds the wait for all that /status asks, and answerWithin that for a sidecar or a new session.
	statusWithin = 1300 * time.Millisecond
	answerWithin = 1100 * time.Millisecond
	// How long callers share the answers of the other sidecars and the catalog, and those of all servers.
	askEvery     = 500 * time.Millisecond
	inspectEvery = 2 * time.Second
)

// Overseer answers /status: it collects the findings of all sidecars, and asks the servers what no sidecar watches by
// itself. It does nothing between calls. Safe for concurrent use.
type Overseer struct {
	reporter *Reporter
	caches   *Caches
	ready    func() error
	query    *peers.Query[struct{}, sidecarReport]

	answers                          shared[peerAnswers]
	gossip                           shared[sighting]
	moves, sessions, databases       shared[findings]
	described                        shared[struct{}]
	owners, cached, functions, locks shared[findings]
	fitness                          fitnessWatch
	mainPath                         mainPath
}

type peerAnswers struct {
	reports map[string]sidecarReport
	silent  []string
}

// NewOverseer returns an Overseer, and makes this sidecar answer those of the others. Call it before the peers run.
// ready says why this sidecar takes no clients.
func NewOverseer(r *Reporter, caches *Caches, ready func() error) *Overseer {
	o := &Overseer{reporter: r, caches: caches, ready: ready, mainPath: mainPath{reporter: r}}
	o.query = peers.NewQuery(r.Peers, peers.TopicProblems, func(struct{}) sidecarReport {
		o.mainPath.refreshForPeer()
		return o.ownReport()
	})
	return o
}

func (o *Overseer) ownReport() sidecarReport {
	r := o.reporter
	t := r.Topology.Current()
	if t == nil {
		return sidecarReport{}
	}
	found := r.ownFindings(t, r.progress(t))
	found.include(o.mainPath.findings())
	found.include(r.readingFindings(t, time.Now()))
	found.warn(replicaWarnings(r.Config, r.Fleet.Pools())...)
	found.warn(configWarnings(r.Shards.Caches.Loaded())...)
	return sidecarReport{
		findings: found, Epoch: t.Epoch, EpochAge: r.Feed.Age(),
		Outages: r.longOutages(time.Now()), NoPolls: !r.Feed.Polls(),
	}
}

// Status returns the problems of the cluster. It implements admin.Deps.Status.
func (o *Overseer) Status(ctx context.Context) admin.Status {
	r := o.reporter
	t := r.Topology.Current()
	if t == nil {
		return admin.NewStatus(o.readinessProblems(), nil)
	}
	ctx, cancel := context.WithTimeout(ctx, statusWithin)
	defer cancel()
	var answers peerAnswers
	var gossip sighting
	var moves, sessions, databases, owners, cached, unfit, functions, locks findings
	var asking sync.WaitGroup
	asking.Go(func() { answers = o.answers.get(ctx, t.Epoch, askEvery, o.askPeers) })
	asking.Go(func() { moves = o.moves.get(ctx, t.Epoch, askEvery, o.askCatalog) })
	asking.Go(func() { sessions = o.sessions.get(ctx, t.Epoch, inspectEvery, o.inspectSessions) })
	asking.Go(func() { databases = o.databases.get(ctx, t.Epoch, inspectEvery, o.inspectDatabases) })
	asking.Go(func() { o.described.get(ctx, t.Epoch, inspectEvery, o.refreshTables) })
	asking.Go(func() { unfit = o.fitness.get(ctx, r.Shards.inspector, t) })
	asking.Go(func() { gossip = o.gossip.get(ctx, t.Epoch, inspectEvery, o.inspectGossip) })
	asking.Go(func() { owners = o.owners.get(ctx, t.Epoch, inspectEvery, o.inspectOwnership) })
	asking.Go(func() { cached = o.cached.get(ctx, t.Epoch, inspectEvery, o.inspectCachedTables) })
	asking.Go(func() { functions = o.functions.get(ctx, t.Epoch, tryFunctionsEvery, o.inspectFunctions) })
	asking.Go(func() { locks = o.locks.get(ctx, t.Epoch, inspectEvery, o.inspectLocks) })
	asking.Go(func() { o.mainPath.refresh(ctx) })
	asking.Wait()

	v := clusterView{
		self: r.Config.Name, reports: map[string]sidecarReport{}, silent: answers.silent, degraded: map[string][]string{},
	}
	if r.Catalog != nil {
		v.catalogShards = r.Fleet.OnServerOf(r.Catalog.DSN())
	}
	v.noteDead(r.Peers.Members(), gossip.onlookers, time.Now())
	maps.Copy(v.reports, answers.reports)
	v.reports[v.self] = o.ownReport() // the wait may have taken a second
	for _, state := range r.Follower.States() {
		if state.Degraded && r.silenceOf(state.Shard, time.Now()) < pollMissed {
			v.degraded[state.Follower] = append(v.degraded[state.Follower], state.Shard)
		}
	}
	for _, f := range []findings{moves, sessions, databases, gossip.findings, owners, cached, unfit, functions, locks} {
		v.inspected.include(f)
	}
	v.inspected.add(o.readinessProblems()...)
	return v.status()
}

// readinessProblems reports that this sidecar takes no clients. That others start or stop is no problem.
func (o *Overseer) readinessProblems() []admin.Problem {
	err := o.ready()
	if err == nil {
		return nil
	}
	name := o.reporter.Config.Name
	return []admin.Problem{{
		Kind: admin.SidecarNotReady, Subject: name, What: "sidecar " + name + " is not ready", Detail: err.Error(),
		Cure: "if that lasts, start the server that it waits for, or correct that server's address or login in the " +
			"configuration file (see docs/operate/runbook.md#a-sidecar-is-not-ready)",
	}}
}

// askPeers leaves out of the silent sidecars those of a build without queries, and those that have left meanwhile.
func (o *Overseer) askPeers() peerAnswers {
	ctx, cancel := context.WithTimeout(context.Background(), answerWithin)
	defer cancel()
	reports, silent := o.query.Ask(ctx, struct{}{})
	answers := peerAnswers{reports: reports}
	for _, m := range o.reporter.Peers.Members() {
		if m.State == membership.Alive && peers.KnowsQueries(m) && slices.Contains(silent, m.Name) {
			answers.silent = append(answers.silent, m.Name)
		}
	}
	return answers
}

// askCatalog looks for a failed move. It reads the topology first, so that Catalog.Failure need not wait for the feed's
// next poll. A catalog that has failed is left to the feed.
func (o *Overseer) askCatalog() findings {
	r := o.reporter
	t := r.Topology.Current()
	if r.Catalog == nil || r.Catalog.Failure() != nil {
		return findings{}
	}
	ctx, cancel := context.WithTimeout(context.Background(), 2*feed.Timeout)
	defer cancel()
	if _, err := r.Catalog.Load(ctx, t); err != nil {
		r.Feed.Wake()
		return findings{}
	}
	journal, err := r.Catalog.Get(ctx)
	if err != nil {
		return findings{}
	}
	parts, _ := journal.Parts(ctx, 1, 0) // after an error there are none
	return failedMoveFindings(parts, time.Now())
}

// inspectSessions reports the shards that serve over their open sessions and let no new one in.
func (o *Overseer) inspectSessions() (f findings) {
	ctx, cancel := context.WithTimeout(context.Background(), 2*feed.Timeout)
	defer cancel()
	var mu sync.Mutex // guards f
	each.Parallel(o.reporter.Fleet.Pools(), func(_ int, pool origin.PoolStats) {
		if !pool.DownSince.IsZero() {
			return
		}
		if err := o.reporter.Fleet.RefusesSessions(ctx, pool.Name, answerWithin); err != nil {
			mu.Lock()
			defer mu.Unlock()
			f.add(closedShardProblem(pool.Name, err))
		}
	})
	return f
}

// inspectDatabases returns the warnings about whole databases. It asks no server while there are none.
func (o *Overseer) inspectDatabases() (f findings) {
	t := o.reporter.Topology.Current()
	if len(admin.WholeDatabases(t)) == 0 {
		return f
	}
	ctx, cancel := context.WithTimeout(context.Background(), feed.Timeout)
	defer cancel()
	for _, found := range o.caches.Placer.Surveyor.Survey(ctx, t).Problems(t) {
		f.warn(problemOf(admin.DatabaseAtRisk, found))
	}
	return f
}

// refreshTables has the shards that have rows describe the sharded tables of the keyspaces anew, so that the fleet
// knows their problems also if no client has used them since a migration.
func (o *Overseer) refreshTables() (done struct{}) {
	r := o.reporter
	t := r.Topology.Current()
	var tables []string
	for _, ks := range r.Shards.shardedKeyspaces() {
		tables = each.AppendNew(tables, ks.Table)
	}
	ctx, cancel := context.WithTimeout(context.Background(), feed.Timeout)
	defer cancel()
	each.Parallel(t.Shards, func(i int, sh topology.Shard) {
		if !slices.Contains(t.ShardTable(), uint16(i)) {
			return
		}
		for _, table := range tables {
			if _, err := r.Fleet.Columns(ctx, sh.Name, table); err != nil {
				return
			}
		}
	})
	return done
}
