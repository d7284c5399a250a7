package sidecar

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/hex"
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"

	"ringside/cache"
	"ringside/internal/deployment"
	"ringside/internal/evloop"
	"ringside/internal/ids"
	"ringside/internal/nearcache"
	"ringside/internal/pollrelay"
	"ringside/internal/schema"
	"ringside/internal/sentinel"
	"ringside/internal/tabletoken"
	"ringside/internal/unique"
	"ringside/internal/wait"
	"ringside/shard/origin"
	"ringside/sidecar/admin"
	"ringside/sidecar/config"
	"ringside/sidecar/handover"
	"ringside/sidecar/internal/balancer"
	"ringside/sidecar/internal/bootstrap"
	"ringside/sidecar/internal/cacheload"
	"ringside/sidecar/internal/cleanrestart"
	"ringside/sidecar/internal/databases"
	"ringside/sidecar/internal/failover"
	"ringside/sidecar/internal/feed"
	"ringside/sidecar/internal/heat"
	"ringside/sidecar/internal/operator"
	"ringside/sidecar/internal/peers"
	"ringside/sidecar/internal/reconcile"
	"ringside/sidecar/internal/rowroute"
	"ringside/sidecar/internal/rows"
	"ringside/sidecar/internal/tables"
	"ringside/sidecar/pgwire"
	"ringside/sidecar/proxy"
	"ringside/sidecar/topology"
)

// seams are what tests replace in the wiring.
type seams struct {
	timing reconcile.Timing
	round  time.Duration // of the balancer
	watch  func(servers *cache.Servers, name string) reconcile.Watcher

	newRegistry func() *prometheus.Registry
}

func defaultSeams() seams {
	return seams{
		timing: reconcile.DefaultTiming(),
		round:  balancer.Round,
		watch:  func(servers *cache.Servers, name string) reconcile.Watcher { return servers.Watch(name) },

		newRegistry: prometheus.NewRegistry,
	}
}

// New puts the parts together. It opens no connection and no listener.
func New(cfg *config.Config, version string, log *slog.Logger) (*Sidecar, error) {
	return wire(cfg, version, log, defaultSeams())
}

// wire builds each component from those above it. Only the feed calls the other way: it reports each new topology to
// beforePublish and afterPublish, and it publishes none before Run.
func wire(cfg *config.Config, version string, log *slog.Logger, with seams) (*Sidecar, error) {
	loaded, err := newLoadedConfig(cfg)
	if err != nil {
		return nil, err
	}
	warnOfExposure(cfg, log)
	warnOfSolitude(cfg, log)
	warnOfDoubts(cfg, log)
	random := make([]byte, 20)
	_, _ = rand.Read(random) // never fails
	process, boot := hex.EncodeToString(random), hex.EncodeToString(random[:8])
	held := &topology.Holder{}
	s := &Sidecar{
		cfg: cfg, loaded: loaded, version: version, log: log, topology: held, ready: make(chan struct{}),
	}

	reg := with.newRegistry()
	reg.MustRegister(
		collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}),
		operator.NewStrayCollector(held))
	registerIdentity(reg, version, s.epoch)
	s.reloads = newReloadMetrics(reg)

	// Shared state, which depends on no server.
	identity := &feed.Identity{}
	health := reconcile.NewHealth(reconcile.DownAfter(cfg.Limits))
	cacheLoad, hotTags := &cacheload.Monitor{}, &heat.Group{}
	reg.MustRegister(cacheload.NewCollector(cacheLoad))
	reg.MustRegister(operator.NewShareCollectors(held)...)
	trigger, gossip := wait.NewTrigger(), wait.NewTrigger()
	hasCatalog, hasSeeds, scope := cfg.Catalog.DSN != "", peers.HasSeeds(cfg), feed.Scope(cfg)
	inbox := feed.NewInbox(feed.InboxDeps{
		Topology: held, Identity: identity, HasCatalog: hasCatalog, HasSeeds: hasSeeds, Confirmed: health.Confirms, Log: log,
	})

	// The cache servers, the shards, the catalog and the other sidecars.
	if s.servers, err = cache.NewServers(serversConfig(cfg, process), reg, log); err != nil {
		return nil, err
	}
	s.servers.OnIncarnation(health.OnIncarnation)
	if s.cache, err = cache.New(cacheConfig(cfg), s.servers, reg, log); err != nil {
		return nil, err
	}
	originCfg, err := originConfig(cfg)
	if err != nil {
		return nil, err
	}
	originCfg.Keyspaces, originCfg.ShardKeys = cfg.Set(), rows.ShardKeys{Topologies: held}
	originCfg.Home = rows.Layout{Topologies: held}.Home
	originCfg.SQLUsers = operator.SQLLogins(loaded.current)
	catalogs := schema.Shared{Watcher: &schema.Watcher{FollowsPolls: cfg.Postgres != nil}}
	s.relay = s.wireRelay()
	probation := &deployment.Probation{Config: loaded.current}
	originCfg.Layout = struct {
		rows.Layout
		schema.Shared
		pollrelay.Lent
		*deployment.Probation
	}{rows.Layout{Topologies: held}, catalogs, pollrelay.Lent{Relay: s.relay}, probation}
	s.fleet = origin.New(originCfg, reg, log)
	catalogs.Watcher.Shards = s.fleet
	reg.MustRegister(operator.NewTableErrorCollector(s.fleet))
	s.fleet.GuardOwner(identity.OwnsShard)
	s.fleet.OnView(inbox.OnView)
	if hasCatalog {
		s.catalog = feed.NewCatalog(string(cfg.Catalog.DSN), log)
		s.fleet.GuardDoors(s.catalog.Admit)
	}
	alerts := &reconcile.Alerts{}
	s.peers, err = peers.New(cfg, version, boot, peers.Deps{
		Topology: held, Fleet: s.fleet, Admit: identity.AdmitPeer, OnHint: inbox.OnHint, Registerer: reg, Log: log,
		OnTopology: func(from string, encoded []byte) {
			inbox.OnTopology(from, encoded)
			s.starter.OnTopology(encoded)
		},
		OnChange: func() {
			alerts.OnGossip()
			trigger.Wake()
			gossip.Wake()
		},
	})
	if err != nil {
		return nil, err
	}

	// Where topologies come from.
	agreement := &reconcile.Agreement{
		Topology: held, Inbox: inbox, HasCatalog: hasCatalog, HasSeeds: hasSeeds,
		Members: s.peers.Members, Agreed: s.peers.Agreed, Watching: s.servers.Watching, Log: log,
	}
	history := feed.NewHistory(inbox, s.fleet)
	file := deployment.TopologyFile(cfg)
	finder, copies := s.wireCopies(inbox, health)
	s.feed = feed.New(feed.Deps{
		Inbox: inbox, History: history, Catalog: s.catalog, Peers: s.peers, CheckFork: agreement.CheckFork,
		BeforePublish: func(t *topology.Topology) { s.beforePublish(t, catalogs.Watcher) },
		AfterPublish:  s.afterPublish, Copies: copies, File: file, Log: log,
	})
	s.handover, err = handover.New(handover.Deps{
		Servers: s.servers, Current: held.Current, Changed: inbox.Changed, Decided: agreement.Final, Newer: inbox.OnEpoch,
		Carried: func(topology.Handover) { trigger.Wake() }, At: held.At, Scope: scope,
		Keeps: func(server string) bool { return health.KeepsInFormat1(held.Current(), server) },
	}, handover.DefaultConfig(), reg, log)
	if err != nil {
		return nil, err
	}
	registry := &tables.Registry{Topology: held, Feed: s.feed, Keyspaces: cfg.Set(), DSN: loaded.dsn, Log: log}
	peers.NewQuery(s.peers, peers.TopicAddresses, func(struct{}) []string { return probation.Vouch() })
	s.backlog = &rows.Backlog{IsLive: s.peers.IsLive}
	s.starter = &bootstrap.Starter{
		Loaded: loaded.current, Process: process, Probation: probation, Unread: s.backlog.Starting,
		Config: cfg, Timing: with.timing, File: file, Topology: held, Feed: s.feed, Fleet: s.fleet, Handover: s.handover,
		Health: health, Tables: registry, Servers: s.servers, ServerConfig: loaded.serverConfig, Copies: finder, Log: log,
	}

	// The reconcilers.
	alerts.Members, alerts.Polls = s.peers.Members, s.peers.Polls
	s.prober = reconcile.NewProber(health, reconcile.ProberDeps{
		Topology: held, Servers: s.servers, Vote: s.peers.SetVotes, Changed: inbox.Changed, OnNews: trigger.Wake, Log: log,
		Watch: func(server string) reconcile.Watcher { return with.watch(s.servers, server) },
		Keeps: func(server string) bool { return loaded.current().PlainKeysOf(server) == string(topology.Keep) },
		Load:  cacheLoad, Alerts: alerts, Reader: s.relay,
	}, reg)
	s.ring = reconcile.NewCacheReconciler(reconcile.CacheDeps{
		Name: cfg.Name, Scope: scope, Timing: with.timing, Trigger: trigger, Topology: held, Feed: s.feed, Prober: s.prober,
		Agreement: agreement, Fleet: s.fleet, Handover: s.handover, AllHave: s.peers.AllHave,
		Bootstrap: s.starter.NewTopology, MovedDatabases: databases.Surveyor{Servers: s.servers}.Elsewhere, Log: log,
	}, reg)
	deposed := &reconcile.Depositions{Members: s.peers.Members, OnChange: func() { s.proxy.Wake() }}
	s.primary = &reconcile.AddressReconciler{
		Ring: s.ring, Rank: s.peers.Rank, Deposed: deposed, Gossip: gossip,
		Sentinels: func(server string) (sentinel.Group, bool) {
			return deployment.Sentinels(loaded.current(), server, loaded.credentials(server).TLS)
		},
		FileAddr: func(server string) string { return deployment.ListedAddr(loaded.current(), server) },
	}
	s.phases = &reconcile.ShardReconciler{
		Name: cfg.Name, ViewTTL: cfg.ViewTTL, Topology: held, Inbox: inbox, Fleet: s.fleet, Cache: s.cache,
		Servers: s.servers, Keyspaces: cfg.Set(), AllHave: s.peers.AllHave, Catalog: s.catalog, Log: log,
	}
	s.restores = &reconcile.RestoreReconciler{
		Trigger: wait.NewTrigger(), Topology: held, Feed: s.feed, History: history, Fleet: s.fleet, Health: health,
		MovedDatabases: databases.Surveyor{Servers: s.servers}.Elsewhere, Polls: s.peers.Polls, Log: log,
		Restarts: &cleanrestart.Resumer{Topology: held, Fleet: s.fleet, Servers: s.servers, Log: log},
		Tokens: &cleanrestart.Keeper{
			Topology: held, Changed: inbox.Changed, Fleet: s.fleet, Servers: s.servers, Polls: s.peers.Polls, Log: log,
		},
	}
	s.fleet.WatchIncarnations(s.restores.Trigger.Wake)
	s.events = &reconcile.EventsKeeper{
		Topology: held, Feed: s.feed, Servers: s.servers, Health: health, Unanimous: agreement.Unanimous, Log: log,
	}
	s.near = &reconcile.NearReconciler{
		ViewTTL: cfg.ViewTTL, Topology: held, Feed: s.feed, Confirmation: s.fleet.Confirmation, Fence: s.handover.Fence,
		Configured: func() []nearcache.Setting { return loaded.current().NearSettings() },
		Unanimous:  agreement.Unanimous, Rank: s.peers.Rank, Log: log,
	}
	s.results = &reconcile.ResultsReconciler{
		ViewTTL: cfg.ViewTTL, Topology: held, Feed: s.feed, Confirmation: s.fleet.Confirmation, Rank: s.peers.Rank, Log: log,
	}
	s.placer = &databases.Placer{
		Topology: held, Feed: s.feed, Surveyor: databases.Surveyor{Servers: s.servers}, Unanimous: agreement.Unanimous, Log: log,
	}

	// The row service.
	backend := &rows.Backend{
		Rule: &rowroute.Rule{
			Topologies: held, ViewTTL: cfg.ViewTTL, ServeUnconfirmed: cfg.WhenShardUnreachable == "serve", Partition: s.peers,
			Backlog: s.backlog,
		},
		Cache: s.cache, Fleet: s.fleet, Inbox: inbox, History: history, Keyspaces: cfg.Set(), Unplaced: registry.Unplaced,
	}
	usage := &tabletoken.Usage{}
	s.follower, err = rows.NewFollower(rows.FollowerConfig{
		Sidecar: cfg.Name, Keyspaces: cfg.Set(), Off: cfg.Invalidation == "off", OwnsShard: identity.OwnsShard,
		Usage: usage,
	}, backend, s.feed, reg, log)
	if err != nil {
		return nil, err
	}
	s.backlog.Follower = s.follower
	s.outbox = rows.NewOutbox(backend, s.peers.Rank, reg, log) // a strict sidecar works off the others' writes too
	s.verifier = rows.NewVerifier(backend, s.servers, cfg.Set(), reg, log)
	rowHeat := rows.NewHeat(held, proxy.HotHalfLife)
	load := peers.NewQuery(s.peers, peers.TopicLoad, rowHeat.Meter.Answer).Ask
	rowsCfg := rows.Config{PhaseTimeout: reconcile.PhaseTimeout(cfg.ViewTTL), Degraded: s.follower.Degraded, Heat: rowHeat}
	rowsCfg.Usage = usage
	rowsCfg.Flusher = &rows.Flusher{Backend: backend, Update: s.feed.Update, Log: log}
	s.outbox.Flusher = rowsCfg.Flusher
	s.resolver = rows.NewResolver(backend, rows.ResolverDeps{Flusher: rowsCfg.Flusher, Rank: s.peers.Rank, Log: log}, reg)
	rowsCfg.Resolver = s.resolver
	rowsCfg.NearNoWait = func() bool { return loaded.current().NearWrites == "nowait" }
	if cfg.Consistency == "bounded" {
		rowsCfg.Outbox = s.outbox
	}
	uniques := unique.New(origin.UniqueShards{Fleet: s.fleet})
	rowsCfg.Unique = uniques
	service := rows.New(backend, rowsCfg)
	s.ids = failover.NewSequences(s.fleet, held, cfg.Set(), log)
	s.failover = &failover.Monitor{Fleet: s.fleet, Topology: held, Log: log}
	if cfg.Postgres != nil { // otherwise ringside may never have drawn an id
		s.failover.Sequences = s.ids
	}
	sequences := ids.New(held, s.ids)

	// The Redis front end.
	cluster := struct {
		*peers.Peers
		*reconcile.Depositions
		*cacheload.Monitor
		*heat.Group
		rowroute.Backlog
	}{s.peers, deposed, cacheLoad, hotTags, s.backlog}
	s.proxy, err = proxy.New(proxyConfig(cfg, version), proxy.Deps{
		Topology: held, Keyspaces: cfg.Set(), Rows: service, Shards: s.fleet, Cluster: cluster, Plain: s.handover,
		Credentials: loaded.credentials, Trust: s.servers.Trust, OnIncarnation: health.OnIncarnation, OnNewerEpoch: inbox.OnEpoch,
		PlaceDatabase: s.placer.Place, SetKeyspaceEvents: s.events.SetKeyspaceEvents, VersionOf: health.Version,
		NextIDs: sequences.ForKeyspace, Registerer: reg, Log: log,
	}, process)
	if err != nil {
		return nil, err
	}

	// The PostgreSQL front end.
	endpoints := peers.NewQuery(s.peers, peers.TopicSQL, func(message []byte) struct{} {
		if s.postgres != nil {
			s.postgres.Receive(message)
		}
		return struct{}{}
	})
	sqlClients := peers.NewQuery(s.peers, peers.TopicSQLClients, func(question []byte) []byte {
		if s.postgres == nil {
			return nil
		}
		return s.postgres.Answer(question)
	})
	if cfg.Postgres != nil {
		s.lives = &reconcile.Shortener{
			TTL: cfg.Postgres.ResultTTL, Topology: held, Servers: s.servers, Health: health, Rank: s.peers.SQLRank, Log: log,
		}
		migrations := &tables.Follower{
			Registry: registry, ReadCatalogs: s.fleet.ReadForSQLPort, AllHave: s.peers.AllHave,
			KeyspacesDiffer: s.peers.KeyspacesDiffer,
		}
		shards := struct {
			*origin.Fleet
			schema.Shared
			*rows.Resolver
		}{s.fleet, catalogs, s.resolver}
		s.postgres, err = pgwire.New(postgresConfig(cfg), pgwire.Deps{
			Topology: held, Shards: shards, Rows: service, IDs: sequences, Descriptors: s.proxy,
			PoisonEarly: service.PoisonEarly, EndCatalog: service.EndCatalog,
			Results: &pgwire.ResultServices{
				Degraded: s.follower.Degraded, Usage: usage, HasOlderPeer: s.peers.HasOlderSQL,
				ReplicaReads: cfg.Postgres.ReplicaReads,
				Memory:       func(server string) (int64, int64) { return health.Memory(held.Current(), server) },
				EndCatalog:   func(ctx context.Context) error { return service.EndCatalog(ctx, &origin.Report{}) },
			},
			Down: s.fleet.Down, Load: rowHeat, SlowLog: s.proxy,
			HomeCatalog: origin.HomeCatalog{Fleet: s.fleet}, Rank: s.peers.SQLRank,
			NewReader:    func(loop *evloop.Loop) pgwire.Reader { return s.proxy.NewReader(loop) },
			Broadcast:    func(ctx context.Context, message []byte) { endpoints.Ask(ctx, message) },
			ReadCatalogs: s.fleet.ReadForSQLPort, FollowTables: migrations.Follow,
			Keyspaces: cfg.Set(), Fingerprints: s.fleet.Fingerprints, Suspect: inbox.Suspect, Registerer: reg, Log: log,
			AskAll: func(ctx context.Context, question []byte) ([][]byte, bool) {
				answers, silent := sqlClients.Ask(ctx, question)
				return slices.Collect(maps.Values(answers)), len(silent) == 0
			},
		})
		if err != nil {
			return nil, err
		}
	}

	// The admin API.
	s.caches = &operator.Caches{
		Config: cfg, Topology: held, Feed: s.feed, Servers: s.servers, Handover: s.handover, Prober: s.prober,
		Adopter: operator.NewAdopter(held, s.feed, s.handover, log), ServerConfig: loaded.serverConfig,
		Members: s.peers.Members, Unanimous: agreement.Unanimous, Placer: s.placer, Loaded: loaded.current, Ring: s.ring,
		ResultSecret: catalogs.Watcher.ResultSecret,
	}
	s.shards, err = operator.NewShards(operator.ShardDeps{
		Caches: s.caches, Fleet: s.fleet, Load: load, Boot: boot, DSN: loaded.directDSN,
		OwnsShard: func(encoded []byte) error { return cmp.Or(identity.OwnsShard(encoded), probation.VetAll()) },
		Tables:    registry, Rank: s.peers.Rank, KeyspacesDiffer: s.peers.KeyspacesDiffer,
		AskSQL: func(ctx context.Context, question []byte) [][]byte {
			answers, _ := sqlClients.Ask(ctx, question)
			return slices.Collect(maps.Values(answers))
		},
	}, reg, log)
	if err != nil {
		return nil, err
	}
	s.enroller = tables.NewEnroller(tables.EnrollerDeps{
		Topology: held, ReadStamp: catalogs.Watcher.SetUpStamp, Survey: registry.SurveyCache, Update: s.feed.Update,
		Rank: s.peers.SQLRank, Log: log,
	})
	s.supplier = tables.NewSupplier(tables.SupplierDeps{
		Topology: held, Changed: inbox.Changed, Keyspaces: cfg.Set(), Rank: s.peers.SQLRank,
		Needs: s.fleet.EndpointNeeds, CascadeNeeds: s.fleet.CascadeNeeds, TokenNeeds: s.fleet.TokenNeeds,
		UniqueNeeds: uniques.Needs, Stamp: s.enroller.Stamp, Supply: s.shards.Supply, Log: log,
	})
	if s.postgres != nil {
		s.supplier.Users = func() []string { return slices.Sorted(maps.Keys(postgresConfig(loaded.current()).Users)) }
	}
	counts := peers.NewQuery(s.peers, peers.TopicUsage, func(struct{}) tables.Usage {
		return tables.Usage{Boot: boot, Totals: usage.Totals(), Reads: usage.Reads()}
	})
	s.tuner = &tables.Tuner{
		Topology: held, Ask: counts.Ask, ReadCatalogs: s.fleet.ReadCatalogs, Update: s.feed.Update, Rank: s.peers.Rank, Log: log,
	}
	s.balancer = balancer.New(balancer.Deps{
		Name: cfg.Name, Boot: boot, Round: with.round, Topology: held, Journal: s.shards.Journal(), Refresh: s.feed.Refresh,
		Meter: rowHeat.Meter, Load: load, Mover: s.shards, Down: s.shards.Down, Rank: s.peers.Rank, Log: log,
	}, reg)
	near := &operator.Near{Caches: s.caches, Stalled: s.near.Stalled}
	cached := &operator.CachedTables{Shards: s.shards, Following: s.follower.States}
	constraints := &operator.Uniques{Shards: s.shards, Cluster: uniques}
	forecast := &operator.Forecaster{Topology: held, Changed: inbox.Changed, Handover: s.handover, Health: health}
	reg.MustRegister(forecast.Collectors()...)
	s.reporter = &operator.Reporter{
		Config: cfg, Topology: held, Catalog: s.catalog, Peers: s.peers, Fleet: s.fleet, Handover: s.handover,
		Health: health, Agreement: agreement, Adopter: s.caches.Adopter, Losses: &operator.Losses{}, Tables: registry,
		Follower: s.follower, Verifier: s.verifier, Heat: rowHeat, Proxy: s.proxy, Feed: s.feed, Events: s.events,
		Shards: s.shards, Resolver: s.resolver, ReloadError: s.reloads.lastError, MoreWarnings: s.balancer.Warnings,
		Near: near, IDObstacle: s.ids.Obstacle, Restores: s.restores, Catalogs: catalogs.Watcher,
		Load: cacheLoad, HotTags: hotTags, Forecast: forecast,
	}
	if s.postgres != nil {
		s.reporter.SQLStats, s.reporter.SQLShapes = s.postgres.Stats, s.postgres.Shapes
	}
	report := s.reporter
	rehearsals := &operator.Rehearsals{Topology: held, Fleet: s.fleet, Shapes: report.SQLShapes}
	rehearsals.Ask = peers.NewQuery(s.peers, peers.TopicForms, rehearsals.OwnForms).Ask
	samples := peers.NewQuery(s.peers, peers.TopicFigures, func(struct{}) admin.Sample { return s.admin.Sample() })
	askSamples := func(ctx context.Context) (map[string]admin.Sample, []string) { return samples.Ask(ctx, struct{}{}) }
	s.admin, err = admin.New(adminConfig(cfg), admin.Deps{
		Topology: held, Keyspaces: cfg.Set(), Ready: s.isReady, Change: s.caches.Change,
		Shards: constraints.Verifying(s.shards.Handlers()), Tables: rehearsals.Tables(constraints.Tables(cached.Handlers())),
		Members: report.Members, Pools: report.Pools, Counts: report.Counts, Progress: report.Progress,
		Invalidation: report.Invalidation, Verify: report.Verify, HotKeys: report.HotKeys, Forms: rehearsals.Forms,
		Status: operator.NewOverseer(report, s.caches, s.isReady).Status, CacheUsage: report.CacheUsage,
		Latency: report.Latency, Samples: askSamples, Balancer: s.balancer.Handlers(), SQL: report.SQL,
		RestorePoint: s.shards.RestorePoint, Statements: peers.NewQuery(s.peers, peers.TopicStatements, report.Statements).Ask,
		Databases: s.caches.Databases, Near: near.Handlers(), Gatherer: reg, Name: cfg.Name, Version: version, Log: log,
	})
	return s, err
}
