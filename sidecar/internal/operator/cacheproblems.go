package operator

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"ringside/cache"
	"ringside/internal/finding"
	"ringside/internal/keyplace"
	"ringside/sidecar/admin"
	"ringside/sidecar/handover"
	"ringside/sidecar/internal/reconcile"
	"ringside/sidecar/topology"
)

// This file decides what is wrong with the cache servers and the ring. It is pure.

const (
	// downFailures is how many probes in a row must fail. One does on a busy machine.
	downFailures = 2
	// silenceLimit is how long a server or a shard may be silent, however long the configured timeouts are.
	silenceLimit = 3 * time.Second
	// handoverPatience is how long after the start of a change a failing hand-over is only being tried again.
	handoverPatience = 10 * time.Second
)

// cacheFindings reports one cache server. It has at most one problem of its health.
func cacheFindings(t *topology.Topology, c *topology.Cache, s admin.ServerProgress, now reconcile.Condition) findings {
	var f findings
	if c.Strays.Count > 0 && keyplace.PoolOf(t) == nil { // else see poolFindings
		f.add(admin.Problem{
			Kind: admin.CacheStrays, Subject: c.Name,
			What:   fmt.Sprintf("cache server %s holds %d keys that it does not own", c.Name, c.Strays.Count),
			Detail: "clients cannot read " + c.Strays.Names, Cure: "`ringside cache adopt` carries them to their owners",
		})
	}
	if c.State == topology.Draining && !t.InUse(c) {
		return f // it may be stopped
	}
	f.include(sentinelFindings(c, now.Sentinels))
	if p, ok := healthProblem(t, c, s, now); ok {
		f.add(p)
	} else {
		f.include(memoryFindings(t, c, now))
	}
	return f
}

func cacheProblem(kind admin.ProblemKind, name, state, detail, cure string) admin.Problem {
	return admin.Problem{Kind: kind, Subject: name, What: "cache server " + name + " " + state, Detail: detail, Cure: cure}
}

// sentinelFindings reports the Sentinels of a server that do not answer, or name another server.
func sentinelFindings(c *topology.Cache, r reconcile.SentinelReport) (f findings) {
	const reach = "start them, or correct `sentinel:` in the file"
	switch silent := strings.Join(r.Silent, "; "); len(r.Silent) {
	case 0:
	case r.Listed:
		f.add(cacheProblem(admin.CacheSentinelDown, c.Name, "has no Sentinel that answers, so it follows no failover",
			silent, reach))
	default:
		f.warn(cacheProblem(admin.CacheSentinelDown, c.Name, "has Sentinels that do not answer", silent, reach))
	}
	dissent := fmt.Sprintf("the cluster uses %s, but %s", c.Addr, strings.Join(r.Dissent, ", and "))
	switch {
	case r.Refused != "":
		f.add(cacheProblem(admin.CacheSentinelDiffers, c.Name, "does not follow its Sentinels",
			fmt.Sprintf("%s. The server at %s is not taken: %s", dissent, r.Refused, r.Obstacle),
			fmt.Sprintf("correct that, or the Sentinels; if they are right, run `ringside cache set %s --addr %s`",
				c.Name, r.Refused)))
	case len(r.Dissent) > 0:
		f.warn(cacheProblem(admin.CacheSentinelDiffers, c.Name, "has Sentinels that name another primary", dissent,
			"check that the Sentinels reach each other, and watch the right server"))
	}
	return f
}

// healthProblem returns the worst that keeps a cache server from serving.
func healthProblem(
	t *topology.Topology, c *topology.Cache, s admin.ServerProgress, now reconcile.Condition,
) (admin.Problem, bool) {
	problem := func(kind admin.ProblemKind, state, detail, cure string) (admin.Problem, bool) {
		readable := kind == admin.CacheFull || kind == admin.CacheRefusesWrites
		if !readable && s.Fault != "" && t.InUse(c) && t.KeepsPlainKeys(c) {
			cure += fmt.Sprintf(". Its plain keys stay with it until it is back; if a replica has taken over, run "+
				"`ringside cache set %s --addr NEW`; if it is gone for good, `ringside cache remove %[1]s --lose-keys` "+
				"gives them up", c.Name)
		}
		if len(t.Shards) > 0 && (kind == admin.CacheDown || c.State == topology.Down) {
			cure += ". " + effectOnRows(t, c)
		}
		return cacheProblem(kind, c.Name, state, detail, cure), true
	}
	fault := strings.TrimPrefix(s.Fault, "cache server "+c.Name+": ")
	switch {
	case c.Addr == topology.UnknownAddr(c.Name):
		return cacheProblem(admin.CacheDown, c.Name, "is down", "no Sentinel has named a primary that answers",
			"start the primary and its Sentinels"), true
	case now.Silence >= silenceLimit && !now.Busy, now.Failures >= downFailures && !now.Replies:
		return problem(admin.CacheDown, "is down", cmp.Or(fault, "it does not answer"), "start it at "+c.Addr)
	case s.Refused || reconcile.Aliased(t, c, now.RunID):
		refusal := finding.Parse(fault)
		fix := cmp.Or(refusal.Fix, "let "+c.Addr+" lead to the right server")
		return problem(admin.CacheRefused, "is not used", refusal.Cause, fix)
	case now.Refuses == "READONLY":
		return problem(admin.CacheReadOnly, "is a read-only replica", "it refuses all writes",
			"promote it with REPLICAOF NO ONE, or give ringside its primary's address with `ringside cache set "+c.Name+
				" --addr HOST:PORT`")
	case s.Well && t.InUse(c) && now.RunID != c.RunID:
		return problem(admin.CacheRefused, "answers as a process that is not taken in yet",
			"its plain keys give errors meanwhile", "if that lasts, let "+c.Addr+" lead to the right server, and "+
				"bring back ringside's catalog if it is down; the sidecar's log has the cause")
	case now.Refuses == "OOM" || isFull(now.Usage):
		detail := "it refuses writes (OOM)"
		if nearlyFull(now.Usage) { // else the figures are from before
			detail += ": " + describeMemory(now.Usage)
		}
		return problem(admin.CacheFull, "is full", detail, moreMemory(t, c))
	case now.Refuses != "":
		return problem(admin.CacheRefusesWrites, "refuses writes ("+now.Refuses+")", "", refusalCure(now.Refuses))
	case now.Failures >= downFailures && now.Busy:
		return problem(admin.CacheBusy, "is busy", fault,
			"wait while it loads its data; end a script with SCRIPT KILL, and a pause with CLIENT UNPAUSE")
	case now.Failures >= downFailures && fault != "":
		// The server runs and has its keys, so the advice for a lost one would mislead.
		return cacheProblem(admin.CacheRefused, c.Name, "refuses the sidecars", fault,
			"set its `username` and `password` under `caches` in each sidecar's configuration file, and send SIGHUP; "+
				"or restore the password or the ACL on the server"), true
	case s.Lacks != "":
		return problem(admin.CacheLacks, "lacks something that ringside needs", s.Lacks, "allow that, or upgrade the server")
	}
	return admin.Problem{}, false
}

// effectOnRows says what the failure of a cache server means for rows.
func effectOnRows(t *topology.Topology, c *topology.Cache) string {
	const waits = "Its rows are read from the shards, and their writes are slow or, if strict, refused"
	switch {
	case t.Uncached():
		return "Rows are read and written without a cache"
	case c.State != topology.Active || c.Weight == 0:
		return "Other servers cache its rows"
	case c.RunID == "":
		return "Its rows are not cached"
	case t.Format() == topology.Format1:
		return waits + "; after `ringside cluster upgrade` they can do without it"
	}
	return waits + " until most sidecars have voted it down"
}

func moreMemory(t *topology.Topology, c *topology.Cache) string {
	const cure = "raise its maxmemory, delete keys, or "
	if t.MayCarry() != nil { // a change would be refused now, and another finding says why
		return "raise its maxmemory, or delete keys"
	}
	if whole := t.DatabasesOn(c.Name); len(whole) > 0 { // a new server would take none of their keys
		return cure + fmt.Sprintf("give its keys a larger server with `ringside database move %d --to SERVER`", whole[0])
	}
	return cure + "add a server with `ringside cache add`"
}

func refusalCure(word string) string {
	if word == "NOREPLICAS" {
		return "give it a replica, such as the former primary, or lower its min-replicas-to-write"
	}
	return "it cannot save its data: make room on its disk or correct its dir, and run BGSAVE there"
}

// isFull reports whether a server that cannot evict is as good as at its limit. A probe's write may pass there although
// those of clients do not, because a request's own buffers count too, and are freed when it has been refused.
func isFull(u cache.Usage) bool {
	const buffers = 256 << 10
	return u.Max > 0 && !u.CanEvict() && u.Max-u.Used < max(u.Max/200, min(buffers, u.Max/10))
}

func nearlyFull(u cache.Usage) bool { return u.Max > 0 && u.Used >= u.Max-u.Max/10 }

func describeMemory(u cache.Usage) string {
	const mib = 1 << 20
	return fmt.Sprintf("it uses %.1f of %.1f MiB, and its maxmemory-policy is %s",
		float64(u.Used)/mib, float64(u.Max)/mib, u.Policy)
}

// memoryFindings reports a server that takes writes, and is near its limit. That is never more than a warning.
func memoryFindings(t *topology.Topology, c *topology.Cache, now reconcile.Condition) (f findings) {
	evicted := fmt.Sprintf("%d in about the last minute; %s", now.EvictedLately, describeMemory(now.Usage))
	switch {
	case !nearlyFull(now.Usage):
	case !now.Usage.CanEvict():
		f.warn(cacheProblem(admin.CacheNearlyFull, c.Name, "is nearly full", describeMemory(now.Usage), moreMemory(t, c)))
	case now.EvictedLately <= 0:
	case now.Usage.EvictsAny() && mustKeep(t, c, now.Status):
		onlyCache := "run `ringside cache set " + c.Name + " --plain-keys disposable`"
		if t.Format() == topology.Format1 { // which records no mode
			onlyCache = "take its `plain_keys: keep` out of the file"
		}
		f.warn(cacheProblem(admin.CacheEvicts, c.Name, "is full and evicts keys that must be kept", evicted,
			"raise its maxmemory and set its maxmemory-policy to noeviction; if it is only a cache, "+onlyCache))
	default:
		f.warn(cacheProblem(admin.CacheEvicts, c.Name, "evicts keys", evicted, "unless that is meant, "+moreMemory(t, c)))
	}
	return f
}

// mustKeep reports whether an operator has shown that a server's keys are data. The mode keep alone does not show it:
// a plain cache gets that too, if it is the only server, has replicas or came with keys.
func mustKeep(t *topology.Topology, c *topology.Cache, s reconcile.Status) bool {
	if c.PlainKeys != "" {
		return c.PlainKeys == topology.Keep
	}
	return c.Kept == topology.HasAOF || s.Kept == topology.HasAOF || s.Kept == reconcile.KeptByConfiguration ||
		slices.ContainsFunc(t.DatabasesOn(c.Name), func(n int) bool { return n > 0 })
}

// ringProblems reports the ring and its hand-overs. age is how long this sidecar has had t.
func ringProblems(t *topology.Topology, p admin.Progress, age time.Duration) []admin.Problem {
	var all []admin.Problem
	if len(t.Caches) == 0 && !t.Undecided() {
		all = append(all, admin.Problem{
			Kind: admin.RingEmpty, What: "the cluster has no cache server", Detail: "plain keys give errors",
			Cure: "run `ringside cache add`",
		})
	}
	if t.Unadopted() && keyplace.PoolOf(t) == nil {
		all = append(all, admin.Problem{
			Kind: admin.RingUnadopted, What: "the ring cannot change until `ringside cache adopt` has run to its end",
			Cure: "run `ringside cache adopt`",
		})
	}
	for _, h := range p.Handovers {
		problem := admin.Problem{
			Subject: h.From, Detail: h.Fault,
			Cure: "fix that (see docs/operate/runbook.md#a-change-of-the-cache-servers-is-stuck), or run " + p.WayOut(h),
		}
		switch {
		case h.Stopped:
			problem.Kind, problem.What = admin.HandoverStopped, "the hand-over from "+h.From+" is stopped"
		case h.Fault != "" && age >= handoverPatience:
			problem.Kind, problem.What = admin.HandoverStuck, "the hand-over from "+h.From+" is stuck"
		default:
			continue
		}
		all = append(all, problem)
	}
	return all
}

// emptiedWarnings reports the disposable servers that were lately emptied.
func emptiedWarnings(emptyings []handover.Emptying, now time.Time) []admin.Problem {
	var all []admin.Problem
	for _, e := range emptyings {
		if now.Sub(e.At) < lately {
			all = append(all, cacheProblem(admin.CacheEmptied, e.Server, "was emptied",
				fmt.Sprintf("it is disposable and was unreachable, so its %d plain keys were deleted %v ago",
					e.Keys, now.Sub(e.At).Round(time.Second)),
				"if such keys must be kept, run `ringside cache set "+e.Server+" --plain-keys keep`"))
		}
	}
	return all
}
