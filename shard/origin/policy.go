package origin

import (
	"cmp"
	"context"
	"errors"

	"github.com/jackc/pgx/v5"

	"ringside/internal/pgcatalog"
	"ringside/internal/schema"
	"ringside/internal/sql/bind"
	"ringside/shard/keyspace"
)

// layoutSQL tells whether other shards have rows, and names the reference tables.
const layoutSQL = `select (select count(*) < 65536 from ringside.owner where state = 'owned' and not overrides), array(
	select n.nspname || '.' || c.relname from pg_trigger t
	join pg_class c on c.oid = t.tgrelid join pg_namespace n on n.oid = c.relnamespace
	where t.tgname = 'ringside_reference')`

// shardSchema is a shard's snapshot, bound by the shard's own triggers. The checks of all tables share it.
type shardSchema struct {
	snapshot *schema.Snapshot
	*bind.Schema
}

// checkPolicies returns why loads and writes of a table are refused: a policy that applies to the role of the dsn needs
// rows of other shards. spreadSchema is the pool's method, or gives its result for several tables.
func checkPolicies(
	ctx context.Context, conn *pgx.Conn, t *table, spreadSchema func() (*shardSchema, error),
) (refusal string, err error) {
	if !t.setUp || !t.secured {
		return "", nil
	}
	schema, err := spreadSchema()
	if schema == nil {
		return "", err
	}
	policies := schema.PoliciesOf(t.oid)
	if len(policies) == 0 {
		return "", nil
	}
	var first int
	err = conn.QueryRow(ctx, pgcatalog.FirstApplyingSQL, pgx.QueryExecModeExec, bind.EncodePolicies(policies)).
		Scan(&first)
	if errors.Is(err, pgx.ErrNoRows) {
		return "", nil
	}
	return policies[first].String() + ", which not every shard has: give the role of the dsn BYPASSRLS, " +
		"or let the policy read only reference tables and rows of the same shard key", err
}

// codeCheck has, for each kind of change, what the code that it runs needs beyond the shard.
type codeCheck map[pgcatalog.Events]codeNeeds

type codeNeeds struct {
	refusal string      // why the code cannot be right on the shard
	draws   []bind.Code // see sequenceCopies
}

var writeEvents = [...]pgcatalog.Events{pgcatalog.OnInsert, pgcatalog.OnUpdate, pgcatalog.OnDelete}

// needsOf returns those of a write of that kind.
func (c codeCheck) needsOf(kind keyspace.OpKind) (all codeNeeds) {
	for _, e := range writeEvents {
		if eventsOf(kind)&events(e) != 0 {
			all.refusal = cmp.Or(all.refusal, c[e].refusal)
			all.draws = append(all.draws, c[e].draws...)
		}
	}
	return all
}

// judgesCode is Layout.JudgesCode for the writes of a table.
func (p *pool) judgesCode(t *table) (judged, home bool) {
	if p.cfg.Layout == nil || !t.setUp || !t.reach.RunsCode {
		return false, false
	}
	return p.cfg.Layout.JudgesCode(p.name)
}

// prepareCodeCheck runs codeCheckOf ahead of the first write, within AdminTimeout. The first reading of the catalogs
// may take longer than a load or a write has.
func (p *pool) prepareCodeCheck(ctx context.Context, t *table) error {
	if judged, _ := p.judgesCode(t); !judged {
		return nil
	}
	return p.runAdmin(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		_, err := p.codeCheckOf(ctx, conn, t)
		return err
	})
}

// codeCheckOf asks the shard once for each description of a table. That is not a part of describe, so that no load
// waits for the catalogs.
func (p *pool) codeCheckOf(ctx context.Context, conn *pgx.Conn, t *table) (codeCheck, error) {
	judged, home := p.judgesCode(t)
	if !judged {
		return nil, nil
	}
	if known := t.code.Load(); known != nil {
		return *known, nil
	}
	schema, err := p.spreadSchema(ctx, conn)
	if schema == nil {
		return nil, err
	}
	check := codeCheck{}
	for _, e := range writeEvents {
		var needs codeNeeds
		if !home {
			needs.draws = schema.SequencesOfTable(t.oid, e)
		}
		for _, code := range schema.CodeOfTable(t.oid, e) {
			if code.Need == bind.NeedsAllRows || code.Need == bind.NeedsHome && !home {
				needs.refusal = code.String() + ", which this shard lacks. " + code.Cure()
			}
		}
		check[e] = needs
	}
	t.code.Store(&check)
	return check, nil
}

// spreadSchema returns the shard's present description, or nil while the shard has all rows.
func (p *pool) spreadSchema(ctx context.Context, conn *pgx.Conn) (*shardSchema, error) {
	var spread bool
	var references []string
	if err := p.queryCatalogs(ctx, conn, layoutSQL, &spread, &references); err != nil || !spread {
		return nil, err
	}
	snapshot, err := p.watcher.RefreshIn(ctx, p.name, heldSession{p, conn})
	if err != nil {
		return nil, err
	}
	if last := p.schema.Load(); last != nil && last.snapshot == snapshot {
		return last, nil
	}
	var sharded []bind.ShardedTable
	for _, r := range snapshot.Relations {
		if r.GuardedBy != "" {
			sharded = append(sharded, bind.ShardedTable{Name: r.Schema + "." + r.Name, Column: r.GuardedBy})
		}
	}
	copied := make([]bind.ReferenceTable, len(references))
	for i, name := range references {
		copied[i] = bind.ReferenceTable{Name: name, Complete: true}
	}
	next := &shardSchema{snapshot, bind.NewSchema(snapshot.Snapshot, sharded, copied...)}
	p.schema.Store(next)
	return next, nil
}
