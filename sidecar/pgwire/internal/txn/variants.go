package txn

import (
	"context"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/exec"
	"ringside/internal/sql/plan"
)

// This file judges a statement's code by the shards that run it, where their functions differ from the home shard's
// (schemas.Source.Variant).

// heedVariants adds to the route what the statement's code does only on such shards. s is about to run it.
func (r *Router) heedVariants(s *Session, st *exec.Statement, p exec.Placement) {
	t := r.c.m.topology()
	route := &r.route
	callsCode := r.mayCallUnseen(st) || route.Effects.Has(bind.Opaque) || route.RunsTriggers
	if len(t.Shards) == 1 || !st.Is(plan.Query) || !callsCode {
		return
	}
	for _, shard := range t.Shards {
		mayRun := shard.Name == s.Shard() || p.Method != plan.NoMethod
		if !mayRun || shard.Name == t.Home() {
			continue
		}
		if variant := r.c.variantOf(shard.Name); variant != nil {
			st.Plan.AddVariant(variant, r.c.dialect.SearchPath, &st.Scanned, route)
		}
	}
}

// variantOf waits for a check of the shard if one is due. If that fails, the last answer has to do.
func (c *Client) variantOf(shard string) *bind.Schema {
	m := c.m
	variant, current := m.Schemas.Variant(shard)
	if current || m.deps.Shards.Down(shard) != nil {
		return variant
	}
	check := func(ctx context.Context) error { return m.Schemas.CheckVariant(ctx, shard) }
	c.task.Offload(func(context.Context) { _ = m.loadInTime(check) })
	variant, _ = m.Schemas.Variant(shard)
	return variant
}
