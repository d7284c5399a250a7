package operator

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"ringside/cache"
	"ringside/internal/dial"
	"ringside/internal/durability"
	"ringside/membership"
	"ringside/ring"
	"ringside/sidecar/admin"
	"ringside/sidecar/handover"
	"ringside/sidecar/internal/databases"
	"ringside/sidecar/internal/feed"
	"ringside/sidecar/internal/reconcile"
	"ringside/sidecar/topology"
)

// This file checks the servers before an operator's change is committed. The findings may be outdated a moment later,
// but they catch operators' mistakes, which persist.

const (
	// probeTimeout bounds the probe of a server, not counting the time to connect.
	probeTimeout = 3 * time.Second
	// trialTimeout bounds the dry run of the hand-overs that a change would begin.
	trialTimeout = 8 * time.Second
)

// preflight is what the checks add to a change.
type preflight struct {
	flush   bool // the added server holds data that --flush has to delete
	warning string
	summary string // see admin.Changed
}

// check runs the checks for a request's verb.
func (c *Caches) check(
	ctx context.Context, want admin.Change, next feed.Change, survey databases.Survey,
) (preflight, error) {
	t := c.Topology.Current()
	if err := awayWithDatabases(survey, t, want.Name); err != nil {
		return preflight{}, err
	}
	to, err := next(t)
	switch {
	case err != nil:
		return preflight{}, err
	case want.Verb == admin.AdoptKeys:
		return c.checkAdoption(ctx, t)
	case to == t && want.Verb == admin.DrainCache:
		return preflight{warning: c.leftBehind(ctx, survey, t, want)}, nil
	case to == t:
		return preflight{}, nil // an empty change needs no checks
	}
	switch want.Verb {
	case admin.AddCache:
		return c.checkAdd(ctx, want, t, to)
	case admin.SetCache:
		if want.Addr != "" {
			return c.checkAddr(ctx, want, t)
		}
	case admin.DrainCache, admin.RemoveCache:
		return c.checkDeparture(ctx, want, t, to, survey)
	case admin.WeighCache:
		return preflight{warning: durabilityWarning(to)}, c.tryHandovers(ctx, to, nil)
	case admin.UpgradeCluster:
		return preflight{}, c.checkUpgrade(ctx, t, to)
	}
	return preflight{}, nil
}

// checkDeparture checks the change from t to next, which drains or removes a server.
func (c *Caches) checkDeparture(
	ctx context.Context, want admin.Change, t, next *topology.Topology, survey databases.Survey,
) (preflight, error) {
	s, whole := &t.Caches[t.CacheIndex(want.Name)], t.DatabasesOn(want.Name)
	result := preflight{summary: describeDeparture(t, next, want)}
	if want.LoseKeys {
		holdsKeys := s.Weight > 0 && t.InUse(s) || t.HandsOverFrom(s.Name) || len(whole) > 0
		if holdsKeys && c.Prober.Statuses()[s.Name].Serves(s) {
			return preflight{}, topology.Refusef(
				"cache server %s answers, and --lose-keys is for one that is gone: drain it, or stop it first", s.Name)
		}
		result.warning = c.leftBehind(ctx, survey, t, want)
		return result, nil
	}
	warnings := append(evictionWarnings(survey, next, whole), c.leftBehind(ctx, survey, t, want))
	if want.Verb == admin.DrainCache || len(whole) > 0 {
		if err := c.tryHandovers(ctx, next, nil); err != nil && len(whole) > 0 {
			return preflight{}, topology.Refusef("%v. Fix that, or first run %s", err, admin.MoveAdvice(whole))
		} else if err != nil {
			return preflight{}, err
		}
		warnings = append(warnings, aofWarnings(survey, next, whole)...)
		warnings = append(warnings, durabilityWarning(next))
	}
	result.warning = joinWarnings(warnings)
	return result, nil
}

// tryHandovers refuses a change whose hand-overs fail in a dry run.
func (c *Caches) tryHandovers(ctx context.Context, next *topology.Topology, newcomer *handover.Newcomer) error {
	ctx, cancel := context.WithTimeout(ctx, trialTimeout+2*c.Config.Limits.ConnectTimeout)
	defer cancel()
	if err := repeatOnTimeout(ctx, func() error { return c.Handover.Try(ctx, next, newcomer) }); err != nil {
		return topology.Refusef("the keys could not be handed over, and nothing was changed: %v", err)
	}
	return nil
}

// durabilityWarning returns a warning if next moves plain keys from a server that keeps them to one that does not.
func durabilityWarning(next *topology.Topology) string {
	var names []string
	for v, owner := range next.PlainTable() {
		h := next.HandoverOf(uint16(v))
		if h < 0 || int(owner) >= len(next.Caches) || slices.Contains(names, next.Caches[owner].Name) {
			continue
		}
		from := &next.Caches[next.CacheIndex(next.Handovers[h].From)]
		if next.KeepsPlainKeys(from) && !next.KeepsPlainKeys(&next.Caches[owner]) {
			names = append(names, next.Caches[owner].Name)
		}
	}
	if len(names) == 0 {
		return ""
	}
	return fmt.Sprintf("plain keys move from a server that keeps them to %s, where they are disposable: "+
		"a failure there loses them. To keep them: ringside cache set %s --plain-keys keep", strings.Join(names, ", "), names[0])
}

// probeTimeout bounds the probe of a server, with the time to connect.
func (c *Caches) probeTimeout() time.Duration { return probeTimeout + 4*c.Config.Limits.ConnectTimeout }

// meet asks the server at the address of a request what it is.
func (c *Caches) meet(ctx context.Context, want admin.Change) (candidate cache.Stranger, err error) {
	if _, err := dial.Lookup(ctx, dial.Host(want.Addr)); err != nil {
		return candidate, badChange("the host of %s is not known to this sidecar: %v", want.Addr, err)
	}
	ctx, cancel := context.WithTimeout(ctx, c.probeTimeout())
	defer cancel()
	server := c.ServerConfig(topology.Cache{Name: want.Name, Addr: want.Addr})
	err = repeatOnTimeout(ctx, func() (err error) {
		candidate, err = c.Servers.Meet(ctx, server.Addr, server.Username, server.Password, server.TLS)
		return err
	})
	if err != nil {
		return candidate, &topology.Refusal{Reason: probeFailure(want.Addr, err)}
	}
	return candidate, nil
}

// checkAdd probes a server that is to be added. added is t with that server.
func (c *Caches) checkAdd(ctx context.Context, want admin.Change, t, added *topology.Topology) (preflight, error) {
	candidate, err := c.meet(ctx, want)
	if err != nil {
		return preflight{}, err
	}
	server, timeout := c.ServerConfig(topology.Cache{Name: want.Name, Addr: want.Addr}), c.probeTimeout()
	// Report the server's owner before its keys, because --flush does not help if another cluster uses the server.
	flushed := want
	flushed.Flush = true
	if err := checkCandidate(t, c.Prober.Statuses(), flushed, candidate); err != nil {
		return preflight{}, err
	}
	surveyCtx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	var survey handover.Sight
	err = repeatOnTimeout(surveyCtx, func() (err error) {
		survey, err = c.Handover.Survey(surveyCtx, server, timeout, timeout)
		return err
	})
	if err != nil {
		return preflight{}, &topology.Refusal{Reason: probeFailure(want.Addr, err)}
	}
	foreign, err := checkOwnership(t.Identity(), want, survey)
	if err == nil {
		err = checkCandidate(t, c.Prober.Statuses(), want, candidate)
	}
	if err != nil {
		return preflight{}, err
	}
	if want.Adopt {
		return preflight{warning: fmt.Sprintf("%s joins with weight 0, and clients cannot read its keys yet: run "+
			"`ringside cache adopt`, then `ringside cache weight %[1]s 1` or `ringside cache remove %[1]s`", want.Name)}, nil
	}
	result := preflight{flush: foreign || candidate.Keys > 0}
	process := topology.Process{RunID: candidate.RunID, Kept: handover.KeepReasonOf(survey.Facts)}
	if process.Kept == "" {
		client := c.Servers.Open(server, timeout)
		defer client.Close()
		snapshots, _ := durability.SnapshotsOf(surveyCtx, client) // only a warning depends on it
		process.Kept = topology.KeepReason(snapshots)
	}
	joined, err := topology.Join(added, map[string]topology.Process{want.Name: process})
	result.warning = joinWarnings([]string{absenceWarning(t, want.Name), wholeWarning(t, want)})
	if err != nil {
		return result, nil // it joins when the change under way is done, and is tried then
	}
	if result.warning = joinWarnings([]string{result.warning, durabilityWarning(joined)}); t.Uncached() {
		return result, nil // no source is there to be tried
	}
	return result, c.tryHandovers(ctx, joined, &handover.Newcomer{ServerConfig: server, Emptied: result.flush})
}

// wholeWarning returns a warning if a server is added with a share of plain keys that it will not get.
func wholeWarning(t *topology.Topology, want admin.Change) string {
	if t.DatabaseOf(0) == ring.None || want.Weight == 0 {
		return ""
	}
	return fmt.Sprintf("database 0 is whole on %s, so %s gets none of its plain keys until `ringside database spread 0`",
		t.Caches[t.DatabaseOf(0)].Name, want.Name)
}

// absenceWarning returns a warning if a server is added while all servers with a share of plain keys are away.
func absenceWarning(t *topology.Topology, added string) string {
	i := slices.IndexFunc(t.Caches, func(c topology.Cache) bool { return c.Holds && c.Weight > 0 })
	if i < 0 || !t.Uncached() {
		return ""
	}
	return fmt.Sprintf("%s caches only rows for now. Plain keys give errors, and their hand-over waits, until %s is back "+
		"or `ringside cache remove %[2]s --lose-keys` gives them up", added, t.Caches[i].Name)
}

// checkOwnership refuses a server that lacks a required feature or belongs to another cluster. foreign means that it
// has another cluster's marker, and that --flush or --adopt takes it over.
func checkOwnership(cluster topology.Identity, want admin.Change, s handover.Sight) (foreign bool, err error) {
	if lacks := (cache.Fitness{Unfit: s.Unfit, NoRows: s.NoRows, NoHandover: s.NoHandover}).Lacks(); lacks != "" {
		return false, topology.Refusef("the server at %s cannot be a cache server: %s", want.Addr, lacks)
	}
	switch {
	case handover.Foreign(cluster, want.Name, s.Marker, s.Onlookers) == nil:
		return false, nil
	case handover.Foreign(cluster, want.Name, topology.Marker{}, s.Onlookers) != nil:
		return false, topology.Refusef(
			"the server at %s is in use by the sidecars of another cluster: give each cluster servers of its own", want.Addr)
	case !want.Flush && !want.Adopt:
		return false, topology.Refusef(
			"the server at %s belongs to another cluster: if that one is gone, add it with flush (--flush), "+
				"or with --adopt to keep its keys", want.Addr)
	}
	return true, nil
}

// checkUpgrade checks the change from t to next, which raises the cluster's format and cannot be undone.
func (c *Caches) checkUpgrade(ctx context.Context, t, next *topology.Topology) error {
	if err := c.checkNoOldSidecars(ctx, t); err != nil {
		return err
	}
	if err := c.checkResultSecret(ctx, t); err != nil {
		return err
	}
	if c.inspector == nil {
		return nil
	}
	return c.inspector.Upgrading(ctx, next)
}

// checkResultSecret refuses an upgrade that would end the caching of results. The home shard lacks the secret that
// seals them if the sidecars' role could not upgrade its schema.
func (c *Caches) checkResultSecret(ctx context.Context, t *topology.Topology) error {
	if len(t.Results().Tables) == 0 {
		return nil
	}
	if _, err := c.ResultSecret(ctx, t.Home()); err != nil {
		return topology.Refusef("no result could be cached in format %d, so nothing was changed: %v",
			topology.NewestFormat, err)
	}
	return nil
}

// checkNoOldSidecars refuses an upgrade while sidecars run that may not know the newest format.
func (c *Caches) checkNoOldSidecars(ctx context.Context, t *topology.Topology) error {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	var watchers []cache.Onlooker
	for _, s := range t.Caches {
		seen, _ := c.Servers.Onlookers(ctx, s.Name) // a server that cannot be asked shows none
		watchers = append(watchers, seen...)
	}
	if old := oldSidecars(c.Members(), watchers); len(old) > 0 {
		return topology.Refusef("these sidecars have not announced cluster format %d: %s. Replace or stop them, then upgrade",
			topology.NewestFormat, strings.Join(old, ", "))
	}
	return nil
}

// oldSidecars names the live members whose builds lack the newest format, and the sidecars that only the cache servers
// see, since a watcher's name does not say what its build knows.
func oldSidecars(members []membership.Member, watchers []cache.Onlooker) (old []string) {
	var boots []string
	for _, m := range members {
		if m.State != membership.Alive {
			continue
		}
		if boots = append(boots, m.Meta.Boot); m.Meta.NewestFormat < topology.NewestFormat {
			old = append(old, m.Name)
		}
	}
	for _, o := range watchers {
		if !slices.ContainsFunc(boots, func(boot string) bool { return strings.HasPrefix(o.Process, boot) }) {
			old, boots = append(old, "one at "+o.Addr+" that gossip does not reach"), append(boots, o.Process)
		}
	}
	return old
}

// probeFailure explains to the operator why a server could not be probed.
func probeFailure(addr string, err error) string {
	switch {
	case errors.Is(err, cache.ErrNotRedis):
		return addr + " does not speak the Redis protocol"
	case errors.Is(err, cache.ErrNoAnswer):
		return addr + " ends the connection without an answer: " +
			"it does not speak the Redis protocol, or wants TLS where none is configured"
	case cache.IsNotAllowed(err):
		return fmt.Sprintf("the user that this sidecar is at %s may not do what it must: %v", addr, err)
	}
	return fmt.Sprintf("the server at %s cannot be used by this sidecar: %v", addr, err)
}

func errIsSidecar(addr string) error {
	return topology.Refusef("%s is a ringside sidecar: name the Redis server behind it", addr)
}

// checkCandidate refuses a probed server that is already in the ring, is not a writable standalone server, or holds
// keys that the request does not provide for.
func checkCandidate(t *topology.Topology, seen map[string]reconcile.Status, want admin.Change, candidate cache.Stranger) error {
	if candidate.Sidecar {
		return errIsSidecar(want.Addr)
	}
	for i := range t.Caches {
		c := &t.Caches[i]
		// The topology has no run id for a server that is joining or down.
		if c.RunID == candidate.RunID || c.RunID == "" && seen[c.Name].RunID == candidate.RunID {
			return topology.Refusef("the server at %s is %s, which is in the ring already (at %s)", want.Addr, c.Name, c.Addr)
		}
	}
	switch {
	case candidate.Mode == "sentinel":
		return topology.Refusef("the server at %s runs in sentinel mode: list %s with `sentinel:` under caches in every "+
			"file, send SIGHUP, and add it without an address", want.Addr, want.Name)
	case candidate.Mode != "" && candidate.Mode != "standalone":
		return topology.Refusef(
			"the server at %s runs in %s mode: only a standalone server can be a cache server", want.Addr, candidate.Mode)
	case candidate.Role != "master":
		return topology.Refusef("the server at %s is a replica: add the server that takes writes", want.Addr)
	case candidate.Refuses != "":
		return topology.Refusef(
			"the server at %s takes no writes (%s): only one that does can be a cache server", want.Addr, candidate.Refuses)
	case candidate.Keys > 0 && !want.Flush && !want.Adopt:
		return topology.Refusef(
			"the server at %s holds %d keys, which joining would delete: "+
				"if they are not needed, add it with flush (--flush); --adopt keeps them", want.Addr, candidate.Keys)
	}
	return nil
}
