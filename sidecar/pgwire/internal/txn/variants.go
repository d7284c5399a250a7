package txn

import (
	"context"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/exec"
	"ringside/internal/sql/plan"
)

// This file handles shards whose functions differ from the home shard's. The schema of such a shard is a variant
// (schemas.Source.Variant). What a statement's code may do depends on the variants of the shards that run it.

// applyVariants adds to the router's analysis of st what its functions do on a shard that defines them differently from
// the home shard. It considers the shard of s, or all shards if st may run on several. It may wait for a shard's
// functions to be compared.
func (r *Router) applyVariants(s *Session, st *exec.Statement, p exec.Placement) {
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

// variantOf returns the sidecar's copy of the system catalogs for a shard whose functions differ from the home shard's,
// or nil if they are not known to differ. If a new comparison is due, it waits for that, at most for schemaWait. If the
// comparison fails or the shard is down, it returns the last result.
func (c *Client) variantOf(shard string) *bind.Schema {
	m := c.m
	variant, current := m.Schemas.Variant(shard)
	if current || m.deps.Shards.Down(shard) != nil {
		return variant
	}
	check := func(ctx context.Context) error { return m.Schemas.CheckVariant(ctx, shard) }
	c.task.Offload(func(ctx context.Context) { _ = awaitCatalogs(ctx, schemaWait, check) })
	variant, _ = m.Schemas.Variant(shard)
	return variant
}
