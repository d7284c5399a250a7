package origin

import (
	"cmp"
	"context"
	"errors"

	"github.com/jackc/pgx/v5"

	"ringside/internal/pgcatalog"
	"ringside/internal/sql/bind"
	"ringside/shard"
	"ringside/shard/keyspace"
)

// checkPolicies returns why loads and writes of a table are refused: a policy that applies to the role of the dsn needs
// rows of other shards. schema is nil while the shard has all rows.
func checkPolicies(ctx context.Context, conn *pgx.Conn, t *table, schema *bind.Schema) (refusal string, err error) {
	if schema == nil {
		return "", nil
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

// hasPolicies reports whether a table needs checkPolicies.
func (t *table) hasPolicies() bool { return t.setUp && t.secured }

// codeCheck has, for each kind of change, what the code that it runs needs beyond the shard.
type codeCheck struct {
	by    *spreadSchema
	needs map[pgcatalog.Events]codeNeeds
}

type codeNeeds struct {
	refusal string      // why the code cannot be right on the shard
	draws   []bind.Code // see sequenceCopies
}

var writeEvents = [...]pgcatalog.Events{pgcatalog.OnInsert, pgcatalog.OnUpdate, pgcatalog.OnDelete}

// needsOf returns those of a write of that kind. c may be nil.
func (c *codeCheck) needsOf(kind keyspace.OpKind) (all codeNeeds) {
	if c == nil {
		return all
	}
	for _, e := range writeEvents {
		if eventsOf(kind)&events(e) != 0 {
			all.refusal = cmp.Or(all.refusal, c.needs[e].refusal)
			all.draws = append(all.draws, c.needs[e].draws...)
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

// prepareCodeCheck runs codeCheckOf ahead of the first write, which then need not wait. It leaves a reading that takes
// longer than AdminTimeout to the background.
func (p *pool) prepareCodeCheck(ctx context.Context, t *table) error {
	err := afterReadings(ctx, p.cfg.AdminTimeout, func() error {
		_, err := p.codeCheckOf(t)
		return err
	})
	if errors.Is(err, shard.ErrCatalogsUnread) {
		return nil
	}
	return err
}

// codeCheckOf returns nil for a table that needs no check. That is not a part of describe, so that no load waits for
// it. The error is an *unreadError.
func (p *pool) codeCheckOf(t *table) (*codeCheck, error) {
	judged, home := p.judgesCode(t)
	if !judged {
		return nil, nil
	}
	spread, err := p.schemaFor(t)
	if err != nil || spread.schema == nil {
		return nil, err
	}
	if known := t.code.Load(); known != nil && known.by == spread {
		return known, nil
	}
	check := &codeCheck{by: spread, needs: map[pgcatalog.Events]codeNeeds{}}
	for _, e := range writeEvents {
		var needs codeNeeds
		if !home {
			needs.draws = spread.schema.SequencesOfTable(t.oid, e)
		}
		for _, code := range spread.schema.CodeOfTable(t.oid, e) {
			if code.Need == bind.NeedsAllRows || code.Need == bind.NeedsHome && !home {
				needs.refusal = code.String() + ", which this shard lacks. " + code.Cure()
			}
		}
		check.needs[e] = needs
	}
	t.code.Store(check)
	return check, nil
}
