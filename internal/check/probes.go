package check

import (
	"fmt"
	"slices"

	"ringside/internal/display"
	"ringside/internal/pgcatalog"
)

// This file finds the unique and exclusion indexes whose values a sidecar cannot check on other shards, by what package
// unique calls a probe. The shards refuse writes by the same rules (shard/origin/sql/66-uniquerefusal.sql).

// probes notes each index of a sharded table that needs probes and cannot have them.
func (j *judge) probes(t *pgcatalog.Table, s Sharded, l Layout) {
	if l.Lenient || !t.IsTable() || t.Column(s.Column) == nil { // older formats make no probes
		return
	}
	for _, part := range t.Tree() {
		for _, k := range part.Keys {
			index := part.Schema + "." + k.Name
			needless := slices.Contains(k.Distinguishes, s.Column) || slices.Contains(l.PerShard, index)
			if needless || k.Inherited && part != t {
				continue
			}
			why, fix := j.whyUnprobed(part, !k.Deferrable)
			if !s.Planned && (!t.HasGuard || t.GuardDisabled) {
				why = "ringside's triggers on " + t.Quoted + " are missing or disabled"
				fix = "run " + display.Command("table", "shard", s.Table, "--by", s.Column)
			}
			if why != "" {
				j.add(Unprobed, Wrong, t, k.Quoted, "%s cannot be enforced across shards, since %s", index, why).
					cure("%s, or run %s", fix, display.Command("table", "unique", index, "--per-shard"))
			}
		}
	}
}

// whyUnprobed returns what keeps the role from reading the rows of t and its partitions, or with trial from inserting
// rows there, and the fix. Both are empty if nothing does, or if the description has no role.
func (j *judge) whyUnprobed(t *pgcatalog.Table, trial bool) (why, fix string) {
	role := j.db.Role
	if role == nil {
		return "", ""
	}
	for _, part := range t.Tree() {
		access := part.Access
		fires := func(modes ...string) bool {
			return trial && slices.ContainsFunc(part.Triggers, func(g pgcatalog.TableTrigger) bool {
				return g.BeforeInsert && slices.Contains(modes, g.Enabled)
			})
		}
		lacking := "the role " + role.Quoted + " lacks rights on " + part.Quoted
		switch {
		case part.Kind != "r": // only the partitions at the bottom are probed
		case !access.Owns:
			return lacking, onEveryShard(TakeOver(part, role.Quoted)[0])
		case !access.UsesSchema:
			return lacking, onEveryShard("grant usage on schema " + part.QuotedSchema + " to " + role.Quoted)
		case slices.Contains(access.Lacks, "select"), trial && lacksRights(part):
			return lacking, onEveryShard("grant select, insert, delete on " + part.Quoted + " to " + role.Quoted)
		case access.Secured:
			return "row security hides rows of " + part.Quoted + " from the role " + role.Quoted,
				onEveryShard("alter role " + role.Quoted + " bypassrls")
		case !fires("O", "A"):
		case fires("A", "R"):
			return part.Quoted + " has a BEFORE trigger or a rule that is enabled ALWAYS or REPLICA", "enable it plainly"
		case !role.MayMute:
			return "the role " + role.Quoted + " may not mute the triggers and rules of " + part.Quoted,
				onEveryShard(fmt.Sprintf(muteSQL, role.Quoted))
		}
	}
	return "", ""
}

func onEveryShard(statement string) string { return `run "` + statement + `" on every shard` }
