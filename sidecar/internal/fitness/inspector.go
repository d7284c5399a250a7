package fitness

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/internal/check"
	"ringside/internal/each"
	"ringside/internal/pgcatalog"
	"ringside/internal/pgcatalog/fetch"
	"ringside/internal/pgpool"
	"ringside/shard/keyspace"
	"ringside/sidecar/topology"
)

const (
	connectTimeout = 5 * time.Second
	// readTimeout bounds the first attempt to look at one shard.
	readTimeout = 20 * time.Second
	// lockTimeout is how long it waits for a migration before it leaves the guards out.
	lockTimeout = 300 * time.Millisecond
	// namedLockTimeout is that for the tables of a change. It is below readTimeout, so that the wait is not repeated.
	namedLockTimeout = 15 * time.Second
)

// Inspector looks at the shards. Set the fields before use. Safe for concurrent use.
type Inspector struct {
	// DSN returns the connection string of a shard's server itself, with this sidecar's password.
	DSN       func(topology.Shard) string
	Keyspaces *keyspace.Set
	// SQLUsers returns the users of this sidecar's SQL port; none if that is off.
	SQLUsers func() []pgpool.Login
}

func (in *Inspector) userNames() []string {
	return each.Map(in.SQLUsers(), func(l pgpool.Login) string { return l.User })
}

// shardFacts is what one shard says. Definitions is nil if it was not asked for its tables.
type shardFacts struct {
	check.Shard
	server    pgcatalog.Server
	roles     pgcatalog.ServerRoles // only if there are several shards
	sequences map[string]pgcatalog.Sequence
	named     []fetch.TableFacts // for depth.named
	err       error              // it names the shard
}

// depth says how much is read of a shard.
type depth struct {
	tables    bool
	roles     bool               // read only if there are several shards
	direct    bool               // a transaction pooler is an error, as it will be for the change
	named     []fetch.TableQuery // to answer besides, with tables and direct
	sequences []string           // to describe, as schema.name
}

// read looks at the shards of t at once. The home shard comes first.
func (in *Inspector) read(ctx context.Context, t *topology.Topology, d depth) []shardFacts {
	shards := slices.Clone(t.Shards)
	home := t.ShardIndex(t.Home())
	shards = slices.Insert(slices.Delete(shards, home, home+1), 0, t.Shards[home])
	d.roles = d.roles && len(shards) > 1
	all := make([]shardFacts, len(shards))
	each.Parallel(shards, func(i int, sh topology.Shard) {
		all[i].Name = sh.Name
		if err := in.readShard(ctx, sh, d, i == 0, &all[i]); err != nil {
			all[i].err = fmt.Errorf("shard %s: %w", sh.Name, err)
		}
	})
	return all
}

func (in *Inspector) readShard(ctx context.Context, sh topology.Shard, d depth, home bool, f *shardFacts) error {
	return pgpool.Inspect(ctx, in.DSN(sh), pgpool.Options{
		ApplicationName: "ringside check", ForceApplicationName: true, OwnSession: d.direct, UTF8: true,
		ConnectTimeout: connectTimeout, StatementTimeout: readTimeout, LockTimeout: lockTimeout, Unprepared: true,
	}, func(ctx context.Context, conn *pgx.Conn) error { return in.readFacts(ctx, conn, d, home, f) })
}

func (in *Inspector) readFacts(ctx context.Context, conn *pgx.Conn, d depth, home bool, f *shardFacts) (err error) {
	if len(d.sequences) > 0 {
		const sql = `select pg_catalog.json_object_agg(n, ringside.sequence_state(n)) from pg_catalog.unnest($1::text[]) n`
		return conn.QueryRow(ctx, sql, d.sequences).Scan(&f.sequences)
	}
	if d.roles {
		if f.roles, err = fetch.Roles(ctx, conn); err != nil {
			return err
		}
	}
	if f.server, err = fetch.Server(ctx, conn, in.userNames()); err != nil || !d.tables {
		return err
	}
	f.Definitions, err = fetch.Definitions(ctx, conn, fetch.Parts{Guards: true, IfFree: true, Code: home, IfRun: true})
	if err != nil || len(d.named) == 0 {
		return err
	}
	// A change cannot do without these tables.
	if _, err := conn.Exec(ctx, fmt.Sprintf(`set lock_timeout = %d`, namedLockTimeout.Milliseconds())); err != nil {
		return err
	}
	f.named, err = fetch.Facts(ctx, conn, f.Definitions, d.named)
	return err
}

// layout returns what t says of tables. One whose change is under way counts as planned, and so does that of a keyspace
// without a record, which releases have served without a guard. Pure.
func (in *Inspector) layout(t *topology.Topology) (l check.Layout) {
	l.Lenient, l.PerShard = lenient(t), t.PerShard()
	for _, table := range t.Tables() {
		switch planned := table.Step != ""; {
		case table.Step == topology.TableDetaching, table.Step == topology.TableCancelling,
			table.Step == topology.TableReleasing:
		case table.MayHaveCopies():
			l.Reference = append(l.Reference, check.Reference{Table: table.Name, Planned: planned})
		case table.Kind == topology.ShardedTable || planned:
			l.Sharded = append(l.Sharded, check.Sharded{Table: table.Name, Column: table.Column, Planned: planned})
		}
	}
	for _, ks := range in.Keyspaces.Keyspaces() {
		if t.Table(ks.Table) == nil && !ks.Home {
			l.Sharded = append(l.Sharded, check.Sharded{Table: ks.Table, Column: ks.ShardBy, Planned: true})
		}
	}
	return l
}

func (in *Inspector) intent(t *topology.Topology, l check.Layout) check.Intent {
	return check.Intent{
		Shards: len(t.Shards), SQLPort: len(in.SQLUsers()) > 0, Spread: !t.HomeOwnsAll(),
		Sharded: len(l.Sharded) > 0, Reference: len(l.Reference) > 0,
	}
}

// Fault is a finding on one shard.
type Fault struct {
	Shard string
	check.Finding
}

// requirements returns what the shards that have answered lack for an intent, without notes. A user that cannot log in
// to the home shard is left out, since none of its statements works in any topology. Pure.
func requirements(shards []shardFacts, intent check.Intent) (faults []Fault) {
	atHome := check.Requirements(shards[0].server, intent)
	for _, s := range shards {
		if s.err != nil {
			continue
		}
		for _, f := range check.Requirements(s.server, intent) {
			sameUser := func(o check.Finding) bool { return o.Kind == check.SQLUser && o.Object == f.Object }
			if f.Blocks() && !slices.ContainsFunc(atHome, sameUser) {
				faults = append(faults, Fault{s.Name, f})
			}
		}
	}
	return faults
}

func on(shard string, found []check.Finding, keep func(check.Finding) bool) (faults []Fault) {
	for _, f := range found {
		if keep(f) {
			faults = append(faults, Fault{shard, f})
		}
	}
	return faults
}

// texts words faults, and tells one that several shards have once. Pure.
func texts(faults []Fault) (all []string) {
	shards := map[string]string{} // by text
	for _, f := range faults {
		text, shard := f.String(), "shard "+f.Shard
		if known, ok := shards[text]; !ok {
			all, shards[text] = append(all, text), shard
		} else if !slices.Contains(strings.Split(known, ", "), shard) {
			shards[text] += ", " + shard
		}
	}
	for i, text := range all {
		all[i] = shards[text] + ": " + text
	}
	return all
}
