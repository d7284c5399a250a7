package fork

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/internal/deployment"
	"ringside/sidecar/topology"
)

var session = deployment.Session{Name: "ringside fork", StatementTimeout: time.Minute, LockTimeout: 10 * time.Second}

// Plan is a fork that has passed all checks.
type Plan struct {
	Copy *deployment.CopyError
	Next *topology.Topology
	// Notes say what is left to do for the keys on the cache servers.
	Notes []string

	d *deployment.Deployment
}

// Prepare returns the plan for the databases of a configuration. It changes nothing.
func Prepare(ctx context.Context, d *deployment.Deployment) (*Plan, error) {
	copied, err := findCopy(ctx, d)
	if err != nil {
		return nil, err
	}
	if lacking := copied.LackingShards(); len(lacking) > 0 {
		return nil, fmt.Errorf("the file lacks shard %s: copy each shard, and list it under that name. To keep only the "+
			"rows of this database, run `ringside uninstall` with this file instead", strings.Join(lacking, " and "))
	}
	if err := copied.CheckCatalog(ctx); err != nil {
		return nil, err
	}
	p := &Plan{Copy: copied, d: d}
	saved, _ := d.Saved() // a sidecar, too, goes on without a file that it cannot read
	id := chooseID(d.Config, copied, saved)
	rows, err := p.latestTopology(ctx, id)
	if err != nil {
		return nil, err
	}
	keys, err := p.foundCaches(ctx, topology.Identity{Format: max(rows.Format(), topology.Format2), ID: id})
	if err != nil {
		return nil, err
	}
	// As after a restore, the clock gives an epoch that no cached row has in its name.
	epoch := max(uint64(time.Now().UnixMilli()), rows.Epoch+1)
	for _, s := range copied.Caches {
		epoch = max(epoch, s.Marker.Epoch+1)
	}
	p.Next, err = combine(d.Config, rows, keys, epoch)
	if err != nil {
		return nil, err
	}
	return p, p.checkRows(ctx)
}

func findCopy(ctx context.Context, d *deployment.Deployment) (*deployment.CopyError, error) {
	if d.Config.Catalog.DSN == "" {
		return nil, errors.New("the file has no catalog, so it names no copy of a database")
	}
	db, err := deployment.IdentifyCatalog(ctx, string(d.Config.Catalog.DSN), session.LockTimeout)
	if err != nil {
		return nil, fmt.Errorf("catalog: %w", err)
	}
	if db.Topology == nil {
		return nil, errors.New("the catalog holds no cluster: the first sidecar creates one")
	}
	err = d.CheckCluster(ctx, db.Topology)
	if copied, ok := errors.AsType[*deployment.CopyError](err); ok {
		return copied, nil
	}
	return nil, cmp.Or(err, fmt.Errorf("the database is that of %v itself, and no copy", db.Topology.Identity()))
}

// latestTopology checks the shards, and returns the latest topology of the copy, whose databases may have been copied
// at different times. A shard that an interrupted run has given the id counts as the copy's.
func (p *Plan) latestTopology(ctx context.Context, id string) (*topology.Topology, error) {
	original := p.Copy.Topology
	latest := original
	for _, sh := range original.Shards {
		listed := p.d.Config.Shard(sh.Name)
		if err := p.Copy.CheckShard(ctx, listed); err != nil {
			return nil, err
		}
		db, err := deployment.IdentifyShard(ctx, string(listed.DSN), session.LockTimeout)
		if err != nil {
			return nil, fmt.Errorf("shard %s: %w", sh.Name, err)
		}
		if db.Topology != nil && db.Topology.ID() == id && db.Shard == sh.Name {
			continue
		}
		if err := db.Belongs(original, sh.Name); err != nil {
			return nil, fmt.Errorf("the dsn of shard %s must lead to a copy of that shard: %w", sh.Name, err)
		}
		if db.Topology.Epoch > latest.Epoch {
			latest = db.Topology
		}
	}
	for _, sh := range latest.Shards {
		if original.ShardIndex(sh.Name) < 0 {
			return nil, fmt.Errorf("the catalog was copied before shard %s was added: copy all databases again", sh.Name)
		}
	}
	return latest, nil
}

// Run carries the plan out.
func (p *Plan) Run(ctx context.Context) error {
	shards := map[string]*pgx.Conn{}
	for _, sh := range p.Next.Shards {
		conn, err := p.d.Shard(ctx, sh, session)
		if err != nil {
			return fmt.Errorf("shard %s: %w", sh.Name, err)
		}
		defer func() { _ = conn.Close(ctx) }() // no transaction is open
		shards[sh.Name] = conn
	}
	for _, sh := range p.Next.Shards {
		if err := p.rewriteShard(ctx, shards, sh.Name); err != nil {
			return fmt.Errorf("shard %s: %w", sh.Name, err)
		}
	}
	if saved, _ := p.d.Saved(); saved != nil {
		if err := os.Remove(deployment.TopologyFile(p.d.Config)); err != nil {
			return err
		}
	}
	if err := p.rewriteCatalog(ctx); err != nil {
		return fmt.Errorf("catalog: %w", err)
	}
	return nil
}
