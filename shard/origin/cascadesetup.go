package origin

import (
	"context"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"ringside/shard"
	"ringside/shard/keyspace"
)

// likelyTargetsSQL lists those of the tables $1 that have a foreign key with an action ON DELETE, or that a trigger's
// function seems to write. A table that it misses costs one flush, and no stale row.
var likelyTargetsSQL = `select array(select u.name from pg_catalog.unnest($1::text[]) u(name)
join pg_catalog.pg_class c on c.oid = ` + shard.ResolveTableSQL("u.name") + `::oid
where exists (select from pg_catalog.pg_constraint k where k.conrelid = c.oid and k.confdeltype in ('c', 'n', 'd'))
or pg_catalog.lower(c.relname) = any (array(
	select pg_catalog.lower(m[1]) from pg_catalog.pg_proc f, pg_catalog.regexp_matches(f.prosrc,
		$$\m(?:(?:insert|merge)\s+into|update|delete\s+from|truncate)\s+(?:"?\w+"?\.)?"?(\w+)$$, 'gi') m
	where f.oid = any (array(select g.tgfoid from pg_catalog.pg_trigger g
		where not g.tgisinternal and not ` + shard.OwnTriggerSQL + `)))))`

// CascadeNeeds is EndpointNeeds for the writes of rows by key. They need only report triggers, and only on the tables
// that their cascades reach: those that a write of this Fleet has reached and, with predict, the likely ones.
func (f *Fleet) CascadeNeeds(ctx context.Context, name string, predict bool) ([]EndpointNeed, error) {
	p, err := f.pool(name)
	if err != nil {
		return nil, err
	}
	keyspaces := p.keyspaces()
	var likely []string
	if predict && len(keyspaces) > 0 {
		err := p.readForTriggers(ctx, func(batch *pgx.Batch) {
			batch.Queue(likelyTargetsSQL, tableNames(keyspaces)).QueryRow(func(row pgx.Row) error {
				return row.Scan(&likely)
			})
		})
		if err != nil {
			return nil, err
		}
	}
	targets := slices.DeleteFunc(slices.Clone(keyspaces), func(ks *keyspace.Keyspace) bool {
		_, reached := p.cascadedTo.Load(ks.Table)
		return !reached && !slices.Contains(likely, ks.Table)
	})
	if len(targets) == 0 {
		return nil, nil
	}
	needs, err := f.EndpointNeeds(ctx, name, nil, targets)
	return slices.DeleteFunc(needs, func(n EndpointNeed) bool { return !strings.HasPrefix(n.What, needsReporter) }), err
}
