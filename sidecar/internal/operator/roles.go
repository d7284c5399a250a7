package operator

import (
	"context"

	"ringside/internal/check"
	"ringside/internal/each"
	"ringside/sidecar/admin"
	"ringside/sidecar/topology"
)

const (
	// A shard's roles differ from the home shard's; only a warning while no client can see other rows for it.
	shardRoles admin.ProblemKind = "shard_roles"
)

// addRoleProblem reports a fault of the kind check.RolesDiffer.
func (f *findings) addRoleProblem(p admin.Problem, level check.Level) {
	p.Kind = shardRoles
	switch level {
	case check.Wrong:
		p.Detail = "clients may get rows that they are denied, or miss some, and no rows can move meanwhile"
		f.add(p)
	case check.Immovable:
		p.Detail = "no rows can move meanwhile"
		f.warn(p)
	default:
		p.Detail = "a statement may work on one shard only"
		f.warn(p)
	}
}

// unequalRoles returns why a move must not take rows to its only destination. The mover asks Inspector.Spreading only
// about a move that leaves rows on several shards.
func (s *Shards) unequalRoles(ctx context.Context, want admin.MoveRequest) []string {
	t := s.topology.Current()
	weighted := each.Filter(t.Shards, func(sh topology.Shard) bool { return sh.Weight > 0 })
	switch {
	case want.To != "":
		return s.inspector.Receiving(ctx, t, want.To)
	case len(weighted) == 1:
		return s.inspector.Receiving(ctx, t, weighted[0].Name)
	}
	return nil
}
