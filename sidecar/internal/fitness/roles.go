package fitness

import (
	"context"
	"slices"
	"strings"

	"ringside/internal/check"
	"ringside/internal/each"
	"ringside/sidecar/topology"
)

// shownRoleDifferences is how many differences a message names. Its cure covers all of them.
const shownRoleDifferences = 3

// roleFaults returns one fault for each shard whose roles differ from the home shard's, at the level of the gravest
// difference. It passes over a shard that does not answer.
func (in *Inspector) roleFaults(shards []shardFacts) (faults []Fault) {
	home := shards[0]
	for _, s := range shards[1:] {
		if home.err != nil || s.err != nil {
			continue
		}
		if found := check.RoleDifferences(home.roles, s.roles, in.userNames()); len(found) > 0 {
			faults = append(faults, Fault{s.Name, joinRoleDifferences(home.Name, found)})
		}
	}
	return faults
}

// unequalRights returns those of roleFaults for which a client could see other rows than on one server.
func (in *Inspector) unequalRights(shards []shardFacts) []Fault {
	return each.Filter(in.roleFaults(shards), Fault.Blocks)
}

// Receiving returns what keeps one shard from getting rows, even if it is to get all of them: that it would give the
// clients other rights to these rows than the home shard does, or compute other results from them.
func (in *Inspector) Receiving(ctx context.Context, t *topology.Topology, name string) []string {
	faults := in.unlikeDefaults(ctx, t, named(name), false)
	if name != t.Home() && len(in.SQLUsers()) > 0 {
		faults = append(faults, in.unequalRights(in.read(ctx, t, depth{roles: true}))...)
	}
	return texts(each.Filter(faults, func(f Fault) bool { return f.Shard == name }))
}

// joinRoleDifferences makes one finding of those of check.RoleDifferences, whose statements depend on each other. Pure.
func joinRoleDifferences(home string, found []check.Finding) check.Finding {
	var statements, cures []string
	for _, f := range found {
		if f.SQL != "" {
			statements = append(statements, strings.ReplaceAll(f.SQL, ";\n", "; "))
		}
		if f.Cure != "" {
			cures = each.AppendNew(cures, f.Cure)
		}
	}
	if len(statements) > 0 {
		cures = slices.Insert(cures, 0, "as a superuser, run `"+strings.Join(statements, " ")+"` there")
	}
	slices.SortStableFunc(found, func(a, b check.Finding) int { return int(b.Level - a.Level) })
	messages := each.Map(found, func(f check.Finding) string { return f.Message })
	if len(messages) > shownRoleDifferences {
		messages = append(messages[:shownRoleDifferences], "and more")
	}
	return check.Finding{
		Kind: check.RolesDiffer, Level: found[0].Level, Cure: strings.Join(cures, "; "),
		Message: "its roles differ from those on " + home + " (" + strings.Join(messages, "; ") + ")",
	}
}
