package deployment

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"ringside/cache"
	"ringside/internal/each"
	"ringside/internal/pgpool"
	"ringside/shard/origin"
	"ringside/sidecar/config"
	"ringside/sidecar/topology"
)

// probeTimeout bounds the questions to one server of the file.
const probeTimeout = 5 * time.Second

var readOnly = Session{Name: "ringside topology", ReadOnly: true}

// Lender runs use on a session of the catalog's database, as Catalog.OnSession does. The epoch is not needed here.
type Lender func(ctx context.Context, use func(context.Context, *pgx.Conn, uint64) error) error

// lendCatalog connects by catalog.dsn, as a sidecar does. A copy's file may still have the original's direct_dsn.
func (d *Deployment) lendCatalog(ctx context.Context, use func(context.Context, *pgx.Conn, uint64) error) error {
	ctx, cancel := context.WithTimeout(ctx, catalogTimeout)
	defer cancel()
	conn, err := d.Connect(ctx, string(d.Config.Catalog.DSN), readOnly)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close(ctx) }() // it has only read
	return use(ctx, conn, 0)
}

// shardState is what a database says of itself; the zero value if it is no shard of the cluster.
type shardState struct {
	name           string
	instance       string // as in Database
	served, loaded bool   // as in evidence
}

const (
	readableSQL = pgpool.NoSlotYet + ` select coalesce(has_table_privilege(to_regclass('ringside.view'), 'select'), false),
	coalesce(has_table_privilege(to_regclass('ringside.incarnation'), 'select'), false)`
	shardStateSQL = pgpool.NoSlotYet + ` select shard, topology,
	concat(extract(epoch from pg_postmaster_start_time()), ' ', current_database()), %s from ringside.view`
	// An incarnation's id is the server's start and a table's file. Its flush needs the cluster's catalog, so the
	// sidecars of a database that a dump has overwritten never record one.
	byIncarnationSQL = `ringside.cache_valid_from() is not null, exists (select from ringside.incarnation
	where split_part(id, ' ', 2) <> split_part(ringside.incarnation_id(), ' ', 2))`
)

// bySessionsSQL is for a schema that records no incarnations.
var bySessionsSQL = fmt.Sprintf(`exists (select from pg_stat_activity where datname = current_database() and (
	application_name = 'ringside changes'
	or pid in (select pid from pg_locks where locktype = 'advisory' and classid = %d and objsubid = 2))), false`,
	origin.LockSeat)

func readShardState(ctx context.Context, conn *pgx.Conn, t *topology.Topology) (s shardState, err error) {
	var hasView, hasIncarnation bool
	err = conn.QueryRow(ctx, readableSQL, pgx.QueryExecModeExec).Scan(&hasView, &hasIncarnation)
	if err != nil || !hasView {
		return s, err
	}
	columns := bySessionsSQL
	if hasIncarnation {
		columns = byIncarnationSQL
	}
	var encoded []byte
	err = conn.QueryRow(ctx, fmt.Sprintf(shardStateSQL, columns), pgx.QueryExecModeExec).
		Scan(&s.name, &encoded, &s.instance, &s.served, &s.loaded)
	if err != nil && !errors.Is(err, pgx.ErrNoRows) {
		return shardState{}, err
	}
	theirs, err := topology.Identify(encoded)
	if err != nil || !theirs.SameCluster(t.Identity()) || t.ShardIndex(s.name) < 0 {
		return shardState{}, nil
	}
	return s, nil
}

// askShard returns the zero value for a database that does not answer, which shows nothing.
func (d *Deployment) askShard(ctx context.Context, dsn config.DSN, as Session, t *topology.Topology) shardState {
	ctx, cancel := context.WithTimeout(ctx, max(probeTimeout, d.Config.Limits.ShardConnectTimeout))
	defer cancel()
	conn, err := d.Connect(ctx, string(dsn), as)
	if err != nil {
		return shardState{}
	}
	defer func() { _ = conn.Close(ctx) }() // it has only read
	s, _ := readShardState(ctx, conn, t)
	return s
}

// CacheState is what a cache server of the file says of itself.
type CacheState struct {
	cache.Facts
	Addr      string          // the file's, or the one that its Sentinels name
	Marker    topology.Marker // that of Facts, parsed
	Onlookers []cache.Onlooker
	Err       error
}

// IsProcessOf reports whether t names this very process.
func (s CacheState) IsProcessOf(t *topology.Topology) bool {
	return s.RunID != "" && slices.ContainsFunc(t.Caches, func(c topology.Cache) bool { return c.RunID == s.RunID })
}

// Clusters returns the cluster id of each sidecar that is connected and knows it; "" stands for format 1.
func (s CacheState) Clusters() (ids []string) {
	for _, o := range s.Onlookers {
		switch o.Cluster {
		case "":
		case cache.NoID:
			ids = append(ids, "")
		default:
			ids = append(ids, o.Cluster)
		}
	}
	return ids
}

func (s CacheState) hasSidecarsOf(t *topology.Topology) bool {
	return slices.Contains(s.Clusters(), t.ID())
}

// AskCaches returns the states of the file's cache servers, in its order.
func (d *Deployment) AskCaches(ctx context.Context) []CacheState {
	ctx, cancel := context.WithTimeout(ctx, max(probeTimeout, d.Config.Limits.ConnectTimeout))
	defer cancel()
	states := make([]CacheState, len(d.Config.Caches))
	each.Parallel(d.Config.Caches, func(i int, c config.Cache) { states[i].Err = states[i].read(ctx, d, c) })
	return states
}

func (s *CacheState) read(ctx context.Context, d *Deployment, c config.Cache) error {
	found, err := Locate(ctx, d.Config, c, d.CacheConfig(c.Name, "").TLS)
	if err != nil {
		return err
	}
	s.Addr = found.Addr
	client := d.Cache(c.Name, s.Addr, 0)
	defer client.Close()
	if s.Onlookers, err = cache.Onlookers(ctx, client); err != nil && !cache.IsMissing(err) {
		return err
	}
	s.Onlookers = slices.DeleteFunc(s.Onlookers, func(o cache.Onlooker) bool { return o.Process == d.Process })
	if s.Facts, err = cache.Examine(ctx, client); err != nil {
		return err
	}
	s.Marker, err = topology.ParseMarker(s.Facts.Marker)
	return err
}

// comparison is a file beside the catalog that it names.
type comparison struct {
	evidence
	Topology *topology.Topology // the catalog's
	Caches   []CacheState       // in the file's order; nil if the evidence was settled without them

	d        *Deployment
	known    addresses
	label    string     // the recorded one; empty: none
	catalog  shardState // of the catalog's database
	shard    shardState // that one or, for a catalog that is no shard, that of the file's first shard
	unlisted []string   // the servers whose addresses only the topology has
}

// compare gathers evidence until it is settled. For a file that the cluster knows, it opens no connection.
func (d *Deployment) compare(ctx context.Context, t *topology.Topology, lend Lender) (*comparison, error) {
	c := &comparison{Topology: t, d: d}
	if err := lend(ctx, c.readCatalog); err != nil {
		return nil, err
	}
	saved, _ := d.Saved() // a file that cannot be read shows nothing
	c.member = saved != nil && saved.Identity().SameCluster(t.Identity())
	c.compareFile()
	c.useShard(c.catalog)
	if shards := c.listedShards(); !c.settled() && c.shard.name == "" && len(shards) > 0 {
		c.useShard(d.askShard(ctx, shards[0].DSN, readOnly, t))
	}
	if !c.settled() {
		c.useCaches(d.AskCaches(ctx))
	}
	return c, ctx.Err()
}

func (c *comparison) readCatalog(ctx context.Context, conn *pgx.Conn, _ uint64) error {
	record, err := readRecord(ctx, conn)
	if err != nil {
		return err
	}
	c.recorded = len(record) > 0
	c.known = slices.Concat(record, topologyAddresses(c.Topology))
	if err := conn.QueryRow(ctx, labelSQL, pgx.QueryExecModeExec).Scan(&c.label); err != nil {
		return err
	}
	c.catalog, err = readShardState(ctx, conn, c.Topology)
	return err
}

// listedShards returns those of the file that the cluster has.
func (c *comparison) listedShards() []config.Shard {
	return slices.DeleteFunc(slices.Clone(c.d.Config.Shards), func(sh config.Shard) bool {
		return c.Topology.ShardIndex(sh.Name) < 0
	})
}

func (c *comparison) isNew(dsn config.DSN) bool { return !c.known.hasAny(databaseAddresses(dsn)) }

func (c *comparison) compareFile() {
	cfg := c.d.Config
	c.newLabel = c.label != "" && c.label != cfg.Gossip.Cluster
	c.newDatabase = c.catalog.name != "" && c.isNew(cfg.Catalog.DSN)
	for _, sh := range c.listedShards() {
		c.newDatabase = c.newDatabase || c.isNew(sh.DSN)
	}
	for _, server := range cfg.Caches {
		if c.known.hasAny(cacheAddresses(server)) {
			c.knownCache = true
		} else {
			c.newCache = true
		}
	}
}

func (c *comparison) useShard(s shardState) { c.shard, c.served, c.loaded = s, s.served, s.loaded }

func (c *comparison) useCaches(states []CacheState) {
	c.Caches = states
	for i, s := range states {
		c.sameMaster = c.sameMaster || c.followsUnlocated(c.d.Config.Caches[i], s)
		c.knownCache = c.knownCache || c.known.hasAny(digests(s.Addr))
		c.sameProcess = c.sameProcess || s.IsProcessOf(c.Topology)
		c.sidecarsRun = c.sidecarsRun || s.hasSidecarsOf(c.Topology)
	}
	c.unlisted = onlyInTopology(c.d.Config, states, c.Topology)
	c.incomplete = len(c.unlisted) > 0
}

// onlyInTopology names the servers whose addresses only t has. states are those of cfg's cache servers.
func onlyInTopology(cfg *config.Config, states []CacheState, t *topology.Topology) (names []string) {
	for _, server := range t.Caches {
		if !slices.ContainsFunc(states, func(s CacheState) bool { return s.Addr == server.Addr }) {
			names = append(names, fmt.Sprintf("cache server %s at %s", server.Name, server.Addr))
		}
	}
	for _, sh := range t.Shards {
		switch own := cfg.Shard(sh.Name); {
		case own.DSN == "":
			names = append(names, "shard "+sh.Name)
		case own.DirectDSN == "" && sh.DirectDSN != "":
			names = append(names, "the direct_dsn of shard "+sh.Name)
		}
	}
	return names
}

// followsUnlocated is evidence.sameMaster for one server of the file.
func (c *comparison) followsUnlocated(listed config.Cache, s CacheState) bool {
	i := c.Topology.CacheIndex(listed.Name)
	if i < 0 || listed.Sentinel == nil {
		return false
	}
	theirs := c.Topology.Caches[i]
	unlocated := s.Addr == "" || theirs.Addr == topology.UnknownAddr(theirs.Name)
	return unlocated && theirs.Sentinel.Master == listed.Sentinel.Master
}

// checkShards fails if the file has the cluster's own catalog, and a copy of a shard that is still in use at its first
// address. A reload has the same rule.
func (c *comparison) checkShards(ctx context.Context) error {
	t, shards := c.Topology, c.listedShards()
	errs := make([]error, len(shards))
	var wg sync.WaitGroup
	for i, sh := range shards {
		login, err := pgconn.ParseConfig(string(sh.DSN))
		if err != nil || !c.isNew(sh.DSN) || sh.DSN == c.d.Config.Catalog.DSN {
			continue
		}
		wg.Go(func() {
			named := c.d.askShard(ctx, sh.DSN, readOnly, t)
			if named.name != sh.Name || named.served {
				return
			}
			first, as := config.DSN(t.Shards[t.ShardIndex(sh.Name)].DSN), readOnly
			as.User, as.Password = login.User, login.Password
			if former := c.d.askShard(ctx, first, as, t); former.served && former.instance != named.instance {
				errs[i] = fmt.Errorf("the catalog is that of %v itself, but the dsn of shard %s leads to a copy of %s, "+
					"which still takes writes: name a copy of the catalog too or, if the shard has moved, stop or "+
					"restart its former server first", t.Identity(), sh.Name, Location(first))
			}
		})
	}
	wg.Wait()
	return errors.Join(errs...)
}
