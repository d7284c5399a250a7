package operator

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"ringside/internal/each"
	"ringside/sidecar/admin"
)

// This file makes one list of the findings of all sidecars. It is pure.

const (
	// epochPatience is how long a new topology may take to reach every sidecar.
	epochPatience = 10 * time.Second
	// outagePatience is how much later than one sidecar the others may notice that a server is down.
	outagePatience = 4 * time.Second
)

// sidecarReport is one sidecar's answer to the gossip query for problems.
type sidecarReport struct {
	findings
	Epoch    uint64        `json:"epoch"`             // 0: it is starting
	EpochAge time.Duration `json:"epoch_age"`         // how long it has had that epoch
	Outages  []outage      `json:"outages,omitempty"` // see Reporter.longOutages
	// NoPolls says that the sidecar does not poll the catalog, and so would not notice that it is down.
	NoPolls bool `json:"no_polls,omitempty"`
}

// outage names a problem that says that a server is down.
type outage struct {
	Kind    admin.ProblemKind `json:"kind"`
	Subject string            `json:"subject"`
}

// clusterView is what the sidecar that was asked for the status has gathered.
type clusterView struct {
	self      string
	reports   map[string]sidecarReport // by sidecar, self included
	silent    []string                 // live sidecars that should have answered
	ended     []string                 // those that would be silent, but whose processes have ended
	lost      []string                 // the silent and the dead ones, if they are most of the peers of self
	degraded  map[string][]string      // the shards whose invalidation is degraded, by the sidecar that follows them
	inspected findings                 // what self has found by asking servers
	// catalogShards are the shards that share a server with the catalog.
	catalogShards []string
}

// status lists each problem once, the worst first.
func (v clusterView) status() admin.Status {
	problems := v.merged(func(r sidecarReport) []admin.Problem { return r.Problems })
	for _, p := range v.inspected.Problems {
		reported := func(q admin.Problem) bool { return q.Kind == admin.ShardDown && q.Subject == p.Subject }
		if p.Kind != admin.ShardDown || !slices.ContainsFunc(problems, reported) {
			problems = append(problems, p)
		}
	}
	v.blameCatalogsServer(problems)
	problems = append(problems, v.lagProblems()...)
	problems = withoutConsequences(v.withSilent(problems))
	v.blameOwnNetwork(problems)
	reported := v.merged(func(r sidecarReport) []admin.Problem { return r.Warnings })
	warnings := slices.Concat(reported, v.inspected.Warnings, v.endedWarnings())
	warnings = slices.DeleteFunc(warnings, func(w admin.Problem) bool { return isExplained(w, problems) })
	slices.SortStableFunc(warnings, admin.CompareProblems)
	return admin.NewStatus(problems, warnings)
}

// blameCatalogsServer makes a shard on the catalog's server that is down for all sidecars the cause of a failure of the
// catalog. Otherwise a server that admits no new session, as in a smart shutdown, would look like a network fault of
// the sidecars that have no open session on the catalog.
func (v clusterView) blameCatalogsServer(problems []admin.Problem) {
	if !slices.ContainsFunc(problems, func(p admin.Problem) bool { return p.Kind == admin.CatalogDown }) {
		return
	}
	for i := range problems {
		p := &problems[i]
		downForAll := p.Kind == admin.ShardDown && len(p.SeenBy) == 0
		if downForAll && slices.Contains(v.catalogShards, p.Subject) && !strings.HasSuffix(p.Detail, catalogToo) {
			p.Detail += catalogToo
		}
	}
}

// identity is the same for two sidecars' reports of one problem.
type identity struct {
	kind          admin.ProblemKind
	subject, what string
}

func identityOf(p admin.Problem) identity {
	switch p.Kind {
	case admin.KeyspacesDiffer: // each sidecar words it from its own side
		return identity{kind: p.Kind}
	case admin.ShardTable: // a table may have several faults
		return identity{p.Kind, p.Subject, p.Statement()}
	}
	return identity{p.Kind, p.Subject, p.What}
}

// merged returns each entry of the reports' lists once, in the words of self if that has it.
func (v clusterView) merged(list func(sidecarReport) []admin.Problem) []admin.Problem {
	names := slices.DeleteFunc(slices.Sorted(maps.Keys(v.reports)), func(name string) bool {
		return name == v.self || v.reports[name].Epoch == 0
	})
	names = slices.Insert(names, 0, v.self)
	var all []admin.Problem
	index := map[identity]int{}
	for _, name := range names {
		report := v.reports[name]
		for _, p := range list(report) {
			if report.Epoch < v.reports[v.self].Epoch && followsTopology(p.Kind) {
				continue
			}
			i, known := index[identityOf(p)]
			if !known {
				i, index[identityOf(p)] = len(all), len(all)
				all = append(all, p)
			}
			all[i].SeenBy = each.AppendNew(all[i].SeenBy, name)
		}
	}
	for i := range all {
		witnesses := slices.DeleteFunc(slices.Clone(names), func(name string) bool {
			return all[i].Kind == admin.CatalogDown && v.reports[name].NoPolls && !slices.Contains(all[i].SeenBy, name)
		})
		all[i] = v.attributed(all[i], len(witnesses))
	}
	return all
}

// followsTopology reports whether a later topology may have ended a problem of that kind.
func followsTopology(k admin.ProblemKind) bool {
	return slices.Contains([]string{"cache", "ring", "handover", "table", "near"}, k.Group()) && k != admin.CacheEmptied
}

// attributed keeps SeenBy only if some of so many sidecars do not have a problem that all could have.
func (v clusterView) attributed(p admin.Problem, sidecars int) admin.Problem {
	slices.Sort(p.SeenBy)
	switch {
	case len(p.SeenBy) == sidecars, slices.Equal(p.SeenBy, []string{p.Subject}),
		slices.Contains([]string{"handover", "move", "balancer", "key"}, p.Kind.Group()), p.Kind == admin.CacheEmptied:
		p.SeenBy = nil
	case p.Kind == admin.ShardDown, p.Kind == admin.CacheDown, p.Kind == admin.CatalogDown:
		lasts := func(name string) bool { return slices.Contains(v.reports[name].Outages, outage{p.Kind, p.Subject}) }
		if !slices.ContainsFunc(p.SeenBy, lasts) {
			p.SeenBy = nil // the others are probably about to notice
			break
		}
		if len(p.SeenBy) == 1 {
			p.What += " for sidecar " + p.SeenBy[0]
		} else {
			p.What += fmt.Sprintf(" for %d of %d sidecars", len(p.SeenBy), sidecars)
		}
		p.Cure = "other sidecars reach it, so check the network, DNS, password and certificate of those that do not"
	}
	return p
}

// lagProblems reports the sidecars that have not reached an epoch which another has had for long.
func (v clusterView) lagProblems() []admin.Problem {
	var settled uint64
	for _, r := range v.reports {
		if r.EpochAge >= epochPatience {
			settled = max(settled, r.Epoch)
		}
	}
	var all []admin.Problem
	for name, r := range v.reports {
		if r.Epoch > 0 && r.Epoch < settled {
			all = append(all, admin.Problem{
				Kind: admin.SidecarLags, Subject: name, What: "sidecar " + name + " lags behind the cluster",
				Detail: fmt.Sprintf("it is at epoch %d, and others are at %d", r.Epoch, settled),
				Cure:   "restore its access to the catalog and to the other sidecars, or stop it",
			})
		}
	}
	return all
}

// withSilent adds the silent sidecars. Each takes the place of the degraded invalidation of the shards that it follows.
func (v clusterView) withSilent(problems []admin.Problem) []admin.Problem {
	for _, name := range v.silent {
		shards := v.degraded[name]
		problems = slices.DeleteFunc(problems, func(p admin.Problem) bool {
			repeats := p.What == doesNotAnswer(name)
			follows := p.Kind == admin.InvalidationLate && slices.Contains(shards, p.Subject)
			return repeats || follows
		})
		p := admin.Problem{
			Kind: admin.SidecarSilent, Subject: name, What: doesNotAnswer(name),
			Cure: "if it still runs, open its gossip port for TCP, and look for a limit on its processor time; " +
				"if its machine is gone, gossip will soon drop it",
		}
		if len(shards) > 0 {
			p.What += ", so invalidation is degraded on " + counted("shard", shards)
			p.Detail = "rows are cached only briefly until another sidecar becomes the WAL reader"
		}
		problems = append(problems, p)
	}
	return problems
}

func doesNotAnswer(sidecar string) string { return "sidecar " + sidecar + " does not answer" }

// withoutConsequences returns the problems that no other one explains, the worst first.
func withoutConsequences(problems []admin.Problem) []admin.Problem {
	causes := slices.DeleteFunc(slices.Clone(problems), func(p admin.Problem) bool { return isExplained(p, problems) })
	slices.SortStableFunc(causes, admin.CompareProblems)
	return causes
}

func isExplained(p admin.Problem, problems []admin.Problem) bool {
	return slices.ContainsFunc(problems, func(cause admin.Problem) bool { return explains(cause, p) })
}

// explains reports whether p follows from cause, and ends with it.
func explains(cause, p admin.Problem) bool {
	sameSubject := cause.Subject == p.Subject
	switch cause.Kind {
	case admin.ShardDown, admin.ShardSetUp:
		ofThatShard := sameSubject && (p.Kind.Group() == "shard" || p.Kind.Group() == "invalidation")
		return ofThatShard && p.Kind != admin.ShardDown && p.Kind != admin.ShardSetUp ||
			p.Kind == admin.MoveStuck && len(cause.SeenBy) == 0 ||
			p.Kind == admin.CatalogDown && strings.HasSuffix(cause.Detail, catalogToo)
	case admin.ShardStandby: // the commits that wait keep their locks, also that of a decision for other shards
		waits := []admin.ProblemKind{admin.ShardOverloaded, admin.ShardOrphan, admin.ShardUncached, admin.InvalidationLate}
		return slices.Contains(waits, p.Kind) && (sameSubject || mentions(p, "shard "+cause.Subject))
	case admin.CatalogDown:
		return p.Kind == admin.MoveStuck || p.Kind == admin.InvalidationLate && strings.Contains(p.Detail, "catalog") ||
			p.Kind == admin.SidecarLags && slices.Contains(cause.SeenBy, p.Subject)
	case admin.CacheDown, admin.CacheFull, admin.CacheBusy, admin.CacheReadOnly, admin.CacheRefusesWrites:
		waits := p.Kind == admin.InvalidationLate || p.Kind == admin.HandoverStuck || p.Kind == admin.DatabaseAtRisk
		return waits && mentions(p, "cache server "+cause.Subject)
	case admin.ShardTable:
		return sameSubject && p.Kind == admin.InvalidationOff && strings.HasSuffix(p.Detail, cause.Detail)
	case admin.InvalidationLate:
		return sameSubject && p.Kind == admin.InvalidationSlotLost
	case admin.KeyspacesDiffer:
		return p.Kind == admin.InvalidationLate && strings.Contains(p.Detail, "keyspaces")
	case admin.SidecarDiverged:
		return sameSubject && p.Kind == admin.SidecarLags
	}
	return false
}

// mentions reports whether a problem names something, and not another whose name begins alike. The errors of other
// sidecars arrive only as text.
func mentions(p admin.Problem, name string) bool {
	text := cmp.Or(p.Detail, p.What)
	return strings.Contains(text, name+":") || strings.Contains(text, name+" ")
}
