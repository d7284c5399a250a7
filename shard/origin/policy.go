package origin

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"

	"ringside/internal/pgcatalog"
	"ringside/internal/sql/bind"
)

// layoutSQL tells whether other shards have rows, and names the reference tables.
const layoutSQL = `select (select count(*) < 65536 from ringside.owner where state = 'owned' and not overrides), array(
	select n.nspname || '.' || c.relname from pg_trigger t
	join pg_class c on c.oid = t.tgrelid join pg_namespace n on n.oid = c.relnamespace
	where t.tgname = 'ringside_reference')`

// policyCheck keeps loads and writes from a table whose row security needs rows of other shards. It is immutable.
type policyCheck struct {
	refusal string // empty: no such policy applies to the role of the dsn

	// The next check reuses these, since the catalogs are dear to read.
	stamp   string
	catalog pgcatalog.Snapshot
	schema  *bind.Schema
}

// renewed returns the check of a table as it is now.
func (c policyCheck) renewed(ctx context.Context, p *pool, conn *pgx.Conn, table uint32) (policyCheck, error) {
	var spread bool
	var references []string
	if err := p.queryCatalogs(ctx, conn, layoutSQL, &spread, &references); err != nil || !spread {
		return policyCheck{}, err
	}
	if err := c.readSchema(ctx, p, conn, references); err != nil {
		return policyCheck{}, fmt.Errorf("reading the policies: %w", err)
	}
	c.refusal = ""
	policies := c.schema.PoliciesOf(table)
	if len(policies) == 0 {
		return c, nil
	}
	var first int
	err := conn.QueryRow(ctx, bind.FirstApplyingSQL, pgx.QueryExecModeExec, bind.EncodePolicies(policies)).
		Scan(&first)
	if errors.Is(err, pgx.ErrNoRows) {
		return c, nil
	}
	c.refusal = policies[first].String() + ", which not every shard has: give the role of the dsn BYPASSRLS, " +
		"or let the policy read only reference tables and rows of the same shard key"
	return c, err
}

func (c *policyCheck) readSchema(ctx context.Context, p *pool, conn *pgx.Conn, references []string) error {
	var stamp string
	if err := p.queryCatalogs(ctx, conn, pgcatalog.StampSQL, &stamp); err != nil || stamp == c.stamp {
		return err
	}
	var encoded []byte
	if err := p.queryCatalogs(ctx, conn, pgcatalog.ShardSQL, &c.stamp, &encoded); err != nil {
		return err
	}
	var catalog pgcatalog.Snapshot
	if err := json.Unmarshal(encoded, &catalog); err != nil {
		return err
	}
	if !catalog.KeepConditions(c.catalog) {
		c.stamp = ""
	}
	var sharded []bind.ShardedTable
	for _, r := range catalog.Relations {
		if r.GuardedBy != "" {
			sharded = append(sharded, bind.ShardedTable{Name: r.Schema + "." + r.Name, Column: r.GuardedBy})
		}
	}
	copied := make([]bind.ReferenceTable, len(references))
	for i, name := range references {
		copied[i] = bind.ReferenceTable{Name: name, Complete: true}
	}
	c.catalog, c.schema = catalog, bind.NewSchema(catalog, sharded, copied...)
	return nil
}
