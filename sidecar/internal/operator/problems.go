package operator

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"ringside/internal/deployment"
	"ringside/internal/finding"
	"ringside/sidecar/admin"
	"ringside/sidecar/internal/feed"
	"ringside/sidecar/internal/reconcile"
	"ringside/sidecar/topology"
)

// lately is how long an event that is over is still reported.
const lately = 10 * time.Minute

// findings are problems and warnings, in no particular order.
type findings struct {
	Problems []admin.Problem `json:"problems,omitempty"`
	Warnings []admin.Problem `json:"warnings,omitempty"`
}

func (f *findings) add(p ...admin.Problem)  { f.Problems = append(f.Problems, p...) }
func (f *findings) warn(p ...admin.Problem) { f.Warnings = append(f.Warnings, p...) }

func (f *findings) include(more findings) {
	f.add(more.Problems...)
	f.warn(more.Warnings...)
}

// ownFindings returns what this sidecar knows to be wrong, without I/O. /changes shows these, and /status merges those
// of all sidecars.
func (r *Reporter) ownFindings(t *topology.Topology, p admin.Progress) findings {
	now := time.Now()
	var f findings
	conditions := r.Health.Conditions()
	for i, server := range p.Servers {
		f.include(cacheFindings(t, &t.Caches[i], server, conditions[server.Name]))
	}
	f.warn(flapWarnings(t, r.Health.Statuses())...)
	f.include(slowFindings(t, p.Servers, r.Load.Loads(now)))
	f.add(ringProblems(t, p, r.Feed.Age())...)
	f.add(identityProblems(t, r.Config.Name)...)
	if r.Catalog == nil {
		f.add(divergenceProblems(t, r.Health.Statuses(), feed.Scope(r.Config), r.Config.Name)...)
	} else {
		f.add(r.storageProblems(now)...)
		f.include(r.failoverFindings(t, now))
	}
	for _, state := range r.Follower.States() {
		f.include(invalidationFindings(state, r.silenceOf(state.Shard, now)))
	}
	for _, found := range r.Tables.Problems() {
		f.add(problemOf(admin.TableMisplaced, found))
	}
	if reason := r.Tables.Uncopied(); reason != "" {
		f.add(admin.Problem{
			Kind: admin.TableUncopied, What: "a shard cannot get its copies of reference tables, and so no rows",
			Detail: reason,
			Cure: "correct the table on the shard that the error names; sidecars keep retrying, and " +
				"`ringside table list` shows when the copies are there",
		})
	}
	for _, found := range r.Events.Problems() {
		f.add(problemOf(admin.CacheLacks, found))
	}
	f.add(r.sidecarProblems()...)
	f.add(r.connectionProblems(t)...)
	f.include(reloadFindings(r.Config.Name, r.ReloadError()))
	f.include(poolFindings(t, deployment.ListedPool(r.Config), conditions))
	f.warn(emptiedWarnings(r.Handover.Emptyings(), now)...)
	for _, p := range crossSlotWarnings(t, r.Proxy.LastCrossSlot(), now) {
		if !r.Config.Redis.SplitTransactions {
			p.Cure += splitCure
		}
		f.warn(p)
	}
	f.warn(r.nearWarnings(t)...)
	if r.SQLStats != nil {
		stats := r.SQLStats()
		f.warn(sqlLoginWarnings(stats)...)
		f.warn(sqlPolicyWarnings(stats)...)
		f.warn(sqlWarnings(stats)...)
	}
	if r.MoreWarnings != nil {
		f.warn(r.MoreWarnings()...)
	}
	return findings{withoutConsequences(f.Problems), f.Warnings}
}

// storageProblems reports the shards, their tables and moves, and the catalog. It needs a cluster that has one.
func (r *Reporter) storageProblems(now time.Time) []admin.Problem {
	var all []admin.Problem
	var beside []string
	failure := r.Catalog.Failure()
	if failure != nil {
		beside = r.Fleet.OnServerOf(r.Catalog.DSN())
	}
	for _, pool := range r.Fleet.Pools() {
		silent := isSilent(r.silenceOf(pool.Name, now), r.Config.ViewTTL, slices.Contains(beside, pool.Name))
		all = append(all, poolProblems(pool, r.shortageOf(pool.Name), silent, now)...)
	}
	all = append(all, tableProblems(r.Fleet.Problems())...)
	if r.Restores != nil {
		all = append(all, restoreProblems(r.Topology.Current(), r.Restores.Failures())...)
	}
	if r.Resolver != nil {
		for _, u := range r.Resolver.Unresolved() {
			all = append(all, unresolvedProblem(u))
		}
	}
	if stall, ok := r.Shards.mover.Stall(); ok {
		all = append(all, stallProblems(stall, now)...)
	}
	if failure != nil {
		return withCatalogFailure(all, failure, beside)
	}
	if foreign := r.Catalog.Foreign(); !foreign.IsZero() {
		all = append(all, admin.Problem{
			Kind: admin.CatalogForeign, What: "the catalog belongs to another cluster",
			Detail: foreign.Cause, Cure: foreign.Fix,
		})
	}
	return all
}

// shortageOf reports a shard whose budget has too few connection slots for the sidecars.
func (r *Reporter) shortageOf(shard string) finding.Finding {
	clients, err := r.Fleet.Clients(shard)
	if err != nil { // the shard has just left the topology
		return finding.Finding{}
	}
	return clients.Shortage()
}

// silenceOf returns how long ago a shard last answered a poll; 0 if it never has.
func (r *Reporter) silenceOf(shard string, now time.Time) time.Duration {
	if _, asked := r.Fleet.Confirmation(shard).View(); !asked.IsZero() {
		return now.Sub(asked)
	}
	return 0
}

// longOutages returns the servers that this sidecar has not reached for so long that every other sidecar would have
// noticed an outage too.
func (r *Reporter) longOutages(now time.Time) []outage {
	var all []outage
	for _, pool := range r.Fleet.Pools() {
		if !pool.DownSince.IsZero() && now.Sub(pool.DownSince) >= outagePatience {
			all = append(all, outage{admin.ShardDown, pool.Name})
		}
	}
	for name, c := range r.Health.Conditions() {
		if c.Silence >= outagePatience {
			all = append(all, outage{admin.CacheDown, name})
		}
	}
	if r.Catalog != nil && r.Catalog.FailingFor() >= 2*outagePatience { // the others read it only every few seconds
		all = append(all, outage{Kind: admin.CatalogDown})
	}
	return all
}

// sidecarProblems reports the peers that do not fit this sidecar.
func (r *Reporter) sidecarProblems() []admin.Problem {
	var all []admin.Problem
	self := r.Config.Name
	for _, x := range r.Peers.Refused() {
		all = append(all, admin.Problem{
			Kind: admin.SidecarRefused, Subject: x.Name, What: fmt.Sprintf("sidecar %s at %s is not let in", x.Name, x.Addr),
			Detail: x.Reason, Cure: "stop it, or correct gossip.join and gossip.cluster in its file",
		})
	}
	if others := r.Peers.KeyspacesDiffer(); len(others) > 0 {
		all = append(all, keyspacesProblem(self, others))
	}
	return all
}

// UnaskedReloadError is why a sidecar has not taken over files that have changed, although no operator has asked it to.
type UnaskedReloadError struct{ Err error }

func (e UnaskedReloadError) Error() string { return e.Err.Error() }

// reloadFindings reports how the last reload of sidecar self has failed. A file may have been written for the next
// restart, which a problem would hold up, so without a signal that is a warning.
func reloadFindings(self string, err error) (f findings) {
	if err == nil {
		return f
	}
	p := admin.Problem{
		Kind: admin.SidecarReloadFailed, Subject: self, What: "sidecar " + self + " has not applied its configuration",
		Detail: err.Error(), Cure: "correct the file and send SIGHUP again, or restart the sidecar",
	}
	if _, unasked := errors.AsType[UnaskedReloadError](err); !unasked {
		f.add(p)
		return f
	}
	p.Cure = "correct the file or the server, which the sidecar notices, or restart the sidecar"
	f.warn(p)
	return f
}

// keyspacesProblem reports the sidecars whose keyspaces differ from those of self.
func keyspacesProblem(self string, others []string) admin.Problem {
	return admin.Problem{
		Kind:   admin.KeyspacesDiffer,
		What:   fmt.Sprintf("the keyspaces of %s differ from those of %s", admin.FewNames(others), self),
		Detail: "one key may name different things",
		Cure:   "give all sidecars the same name, pattern, table, value and shard_by, and reload or restart them",
	}
}

// identityProblems reports a sidecar that has no cluster yet.
func identityProblems(t *topology.Topology, self string) []admin.Problem {
	if !t.Undecided() {
		return nil
	}
	return []admin.Problem{{
		Kind: admin.SidecarUndecided, Subject: self, What: "sidecar " + self + " does not know its cluster yet",
		Detail: "it can use no cache server, and no peer has told it",
		Cure:   "start one of its cache servers, or let gossip.join lead to a sidecar of the cluster",
	}}
}

// divergenceProblems reports, in a cluster without a catalog, that the topology of sidecar self differs from the one
// that the cache servers know.
func divergenceProblems(t *topology.Topology, statuses map[string]reconcile.Status, scope, self string) []admin.Problem {
	p := admin.Problem{
		Kind: admin.SidecarDiverged, Subject: self, What: "sidecar " + self + " does not have the cluster's ring",
		Cure: "gossip.join must lead to the cluster's other sidecars, and another cluster needs servers of its own",
	}
	switch latest := topology.Latest(reconcile.MarkersOf(t, statuses), t.ID()); {
	case reconcile.AwaitsRing(t, statuses, scope):
		p.Detail = "the cache servers are used by another ring than that of its file"
	case latest.Epoch > t.Epoch:
		p.Detail = fmt.Sprintf("the cache servers are at epoch %d, and this sidecar still at %d, so plain keys fail",
			latest.Epoch, t.Epoch)
	case t.RingLost():
		p = admin.Problem{
			Kind: admin.RingLost, What: "the cluster's ring was lost with the sidecars that had it",
			Detail: "the present one differs, so some plain keys cannot be read", Cure: reconcile.RingLostCure,
		}
	default:
		return nil
	}
	return []admin.Problem{p}
}

// splitCure continues the cure of a warning of CROSSSLOT.
const splitCure = "; or, for the batches of a cache library, which need not be atomic, set `split_transactions: true`"

// crossSlotWarnings reports that clients of a spread database 0 have lately used keys together that lie apart.
func crossSlotWarnings(t *topology.Topology, last, now time.Time) []admin.Problem {
	if now.Sub(last) >= lately || admin.DatabaseIn(t, 0).Server != "" {
		return nil
	}
	return []admin.Problem{{
		Kind: admin.ClientsCrossSlot, What: "clients have lately got CROSSSLOT",
		Detail: "database 0 is spread, so keys that are used together need one {tag}",
		Cure:   "make database 0 whole with `ringside database move 0 --to SERVER`",
	}}
}

// problemOf makes a Problem of a component's finding.
func problemOf(kind admin.ProblemKind, found finding.Finding) admin.Problem {
	return admin.Problem{Kind: kind, What: found.Cause, Cure: found.Fix}
}
