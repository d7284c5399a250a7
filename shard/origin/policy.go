package origin

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"

	"ringside/internal/pgcatalog"
	"ringside/internal/sql/bind"
	"ringside/shard/keyspace"
)

// layoutSQL tells whether other shards have rows, and names the reference tables.
const layoutSQL = `select (select count(*) < 65536 from ringside.owner where state = 'owned' and not overrides), array(
	select n.nspname || '.' || c.relname from pg_trigger t
	join pg_class c on c.oid = t.tgrelid join pg_namespace n on n.oid = c.relnamespace
	where t.tgname = 'ringside_reference')`

// policyCheck keeps loads and writes from a table whose row security or triggers need rows of other shards.
type policyCheck struct {
	refusal string    // empty: no such policy applies to the role of the dsn
	writes  [3]string // the same for the code that an insert, an update and a delete run
}

// refusalOf returns why a write of that kind is refused, or nothing.
func (c *policyCheck) refusalOf(kind keyspace.OpKind) string {
	for i, e := range writeEvents {
		if eventsOf(kind)&events(e) != 0 && c.writes[i] != "" {
			return c.writes[i]
		}
	}
	return ""
}

var writeEvents = [3]pgcatalog.Events{pgcatalog.OnInsert, pgcatalog.OnUpdate, pgcatalog.OnDelete}

// shardSchema is a shard's last description. The checks of all tables share it, since the catalogs are dear to read.
type shardSchema struct {
	stamp   string
	catalog pgcatalog.Snapshot
	*bind.Schema
}

// checkPolicies returns the check of a table as it is now.
func (p *pool) checkPolicies(ctx context.Context, conn *pgx.Conn, t *table) (policyCheck, error) {
	return p.checkPoliciesBy(ctx, conn, t, func() (*shardSchema, error) { return p.spreadSchema(ctx, conn) })
}

// checkPoliciesBy is checkPolicies for a caller that shares the result of spreadSchema among tables.
func (p *pool) checkPoliciesBy(
	ctx context.Context, conn *pgx.Conn, t *table, spreadSchema func() (*shardSchema, error),
) (c policyCheck, err error) {
	judged, home := false, false
	if p.cfg.Layout != nil && (t.reach.Triggered != 0 || t.reach.Calls) {
		judged, home = p.cfg.Layout.JudgesCode(p.name)
	}
	if !t.setUp || !t.secured && !judged {
		return c, nil
	}
	schema, err := spreadSchema()
	if schema == nil {
		return c, err
	}
	for i, e := range writeEvents {
		for _, code := range schema.CodeOfTable(t.oid, e) {
			if judged && (code.Need == bind.NeedsAllRows || code.Need == bind.NeedsHome && !home) {
				c.writes[i] = code.String() + ", which this shard lacks. " + code.Cure()
			}
		}
	}
	policies := schema.PoliciesOf(t.oid)
	if len(policies) == 0 || !t.secured {
		return c, nil
	}
	var first int
	err = conn.QueryRow(ctx, bind.FirstApplyingSQL, pgx.QueryExecModeExec, bind.EncodePolicies(policies)).
		Scan(&first)
	if errors.Is(err, pgx.ErrNoRows) {
		return c, nil
	}
	c.refusal = policies[first].String() + ", which not every shard has: give the role of the dsn BYPASSRLS, " +
		"or let the policy read only reference tables and rows of the same shard key"
	return c, err
}

// spreadSchema returns the shard's present description, or nil while the shard has all rows.
func (p *pool) spreadSchema(ctx context.Context, conn *pgx.Conn) (*shardSchema, error) {
	var spread bool
	var references []string
	if err := p.queryCatalogs(ctx, conn, layoutSQL, &spread, &references); err != nil || !spread {
		return nil, err
	}
	schema, err := p.readSchema(ctx, conn, references)
	if err != nil {
		return nil, fmt.Errorf("reading the policies and triggers: %w", err)
	}
	return schema, nil
}

func (p *pool) readSchema(ctx context.Context, conn *pgx.Conn, references []string) (*shardSchema, error) {
	last, next := cmp.Or(p.schema.Load(), &shardSchema{}), &shardSchema{}
	if err := p.queryCatalogs(ctx, conn, pgcatalog.StampSQL, &next.stamp); err != nil || next.stamp == last.stamp {
		return last, err
	}
	var encoded []byte
	if err := p.queryCatalogs(ctx, conn, pgcatalog.ShardSQL, &next.stamp, &encoded); err != nil {
		return nil, err
	}
	if err := json.Unmarshal(encoded, &next.catalog); err != nil {
		return nil, err
	}
	if !next.catalog.KeepConditions(last.catalog) {
		next.stamp = ""
	}
	var sharded []bind.ShardedTable
	for _, r := range next.catalog.Relations {
		if r.GuardedBy != "" {
			sharded = append(sharded, bind.ShardedTable{Name: r.Schema + "." + r.Name, Column: r.GuardedBy})
		}
	}
	copied := make([]bind.ReferenceTable, len(references))
	for i, name := range references {
		copied[i] = bind.ReferenceTable{Name: name, Complete: true}
	}
	next.Schema = bind.NewSchema(next.catalog, sharded, copied...)
	p.schema.Store(next)
	return next, nil
}
