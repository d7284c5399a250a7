package deployment

import (
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/internal/each"
	"ringside/internal/twempool"
	"ringside/sidecar/config"
	"ringside/sidecar/topology"
)

// catalogTimeout bounds reading the catalog, with connecting to it.
const catalogTimeout = 30 * time.Second

// TopologyFile returns the path at which a sidecar keeps its last topology.
func TopologyFile(cfg *config.Config) string { return filepath.Join(cfg.DataDir, "topology") }

// Scope returns the label by which a starting sidecar recognizes the cache servers' markers that it may take its
// cluster id from. A cluster with a catalog takes its id from there, and sidecars with different gossip labels never
// form one cluster.
func Scope(cfg *config.Config) string {
	if cfg.Catalog.DSN != "" {
		return "catalog"
	}
	label := fnv.New32a()
	_, _ = label.Write([]byte(cfg.Gossip.Cluster)) // a hash does not fail
	return fmt.Sprintf("%08x", label.Sum32())
}

// Topology returns the topology that a sidecar would start with: the catalog's or, if the configuration has no catalog,
// the one in data_dir. It is nil if the next start would create one. A catalog that cannot be read is an error; Saved
// may stand in for it then.
func (d *Deployment) Topology(ctx context.Context) (*topology.Topology, error) {
	if d.Config.Catalog.DSN == "" {
		return d.Saved()
	}
	ctx, cancel := context.WithTimeout(ctx, catalogTimeout)
	defer cancel()
	conn, err := d.Catalog(ctx, Session{Name: "ringside topology", ReadOnly: true})
	if err != nil {
		return nil, fmt.Errorf("catalog: %w", err)
	}
	defer func() { _ = conn.Close(ctx) }() // it has only read
	t, err := ReadCatalog(ctx, conn)
	if err != nil {
		return nil, fmt.Errorf("catalog: %w", err)
	}
	return t, nil
}

// Saved returns the topology in data_dir; nil if there is none, or only the placeholder of a sidecar that never met its
// cluster.
func (d *Deployment) Saved() (*topology.Topology, error) {
	t, err := topology.LoadFile(TopologyFile(d.Config))
	if err != nil || t == nil || t.Undecided() {
		return nil, err
	}
	return t, nil
}

// ReadCatalog returns the topology of the catalog in conn's database; nil if there is no catalog, or an empty one.
func ReadCatalog(ctx context.Context, conn *pgx.Conn) (*topology.Topology, error) {
	var exists bool
	err := conn.QueryRow(ctx, `select pg_catalog.to_regclass('ringside.catalog') is not null`).Scan(&exists)
	if err != nil || !exists {
		return nil, err
	}
	var encoded []byte
	err = conn.QueryRow(ctx, `select topology from ringside.catalog`).Scan(&encoded)
	if errors.Is(err, pgx.ErrNoRows) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	return topology.Decode(encoded)
}

// ListedDatabases returns the databases of a configuration that the ring does not place.
func ListedDatabases(cfg *config.Config) []topology.Database {
	listed := each.Map(cfg.Databases, func(d config.Database) topology.Database {
		return topology.Database{Number: d.Number, Server: d.Server, Listed: true}
	})
	return append(listed, PooledDatabase(cfg)...)
}

// PooledDatabase returns the entry of database 0 for a configuration with the key twemproxy, and else none.
func PooledDatabase(cfg *config.Config) []topology.Database {
	if pool := ListedPool(cfg); pool != nil {
		return []topology.Database{{Number: 0, Pool: pool}}
	}
	return nil
}

// ListedPool returns the pool that the key twemproxy of a configuration describes, or nil.
func ListedPool(cfg *config.Config) *twempool.Pool {
	listed := cfg.Redis.Twemproxy
	if listed == nil {
		return nil
	}
	pool := &twempool.Pool{
		Settings: twempool.Settings{Hash: listed.Hash, Distribution: listed.Distribution, HashTag: listed.HashTag},
	}
	for _, s := range listed.Servers {
		server := twempool.Server{Name: s.Name, Weight: uint32(s.Weight)}
		pool.Members = append(pool.Members, twempool.Member{Cache: s.Cache, Server: server})
	}
	slices.SortFunc(pool.Members, func(a, b twempool.Member) int { return strings.Compare(a.Cache, b.Cache) })
	return pool
}
