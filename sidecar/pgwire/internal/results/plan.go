package results

import (
	"ringside/internal/sql/cacheable"
	"ringside/internal/sql/wire"
	"ringside/sidecar/topology"
)

// This file decides whether a statement may use the cache.

// plan holds everything under which one statement was found cacheable, and from which its lookup is built.
type plan struct {
	// topology is the topology that was current when the plan was made.
	topology *topology.Topology
	// snapshot is the sidecar's copy of the system catalogs under which the statement was examined.
	snapshot *snapshot
	// profile holds the client's effective settings, such as its search path and isolation level, as a session on the
	// home shard has reported them for the client's role.
	profile *profile
	// verdict says whether the statement is cacheable, and which tables it reads. It is nil if the system catalogs or
	// the client's settings were not available to decide by.
	verdict *cacheable.Verdict
	// homeOnly is true if the statement's tables are on no shard but the home shard. makePlan leaves it false while
	// results get the keys of release 0.3.0.
	homeOnly bool
}

// Explain tells how a statement would use the cache, without looking up its result, and regardless of whether it skips
// the cache because it rarely hits. It may wait for the system catalogs and the client's settings to be read. Only the
// fields Bypass, Pure and Narrowed of the Answer are set.
func (r *Read) Explain(c Client, q Request) (Answer, error) {
	if why := refusal(c, q); why != "" {
		return Answer{Bypass: why}, nil
	}
	p, a, err := r.makePlan(c, q)
	if err == nil && a.Bypass == "" {
		r.findNeeds(c, q, p, &a)
	}
	return a, err
}

// findNeeds fills r.needs with the tokens on which the request depends, the cache entries by which writes and DDL
// invalidate its result. For a request of rows it also sets a.Bypass or a.Narrowed.
func (r *Read) findNeeds(c Client, q Request, p plan, a *Answer) {
	if q.describeOnly {
		r.needs.findDefinitions(p.snapshot, p.verdict.Version)
		return
	}
	a.Bypass = r.needs.find(p, q, c.Dialect().UTF8)
	if a.Bypass == "" {
		a.Narrowed = r.cache.narrowed.join(r.needs.narrowed)
	}
}

// refusal returns a reason for a bypass that can be told without a snapshot, or "".
func refusal(c Client, q Request) string {
	st := q.Statement
	switch hint := st.Scanned.Hint; {
	case st.Plan.Select.Refusal() != "":
		return st.Plan.Select.Refusal()
	case hint.Shard != nil || hint.Key != nil:
		return "the client chooses the shard"
	case len(st.Scanned.Text) > cacheable.MaxText || q.Binding != nil && len(q.Binding.Arguments) > cacheable.MaxText:
		return cacheable.TooLong
	case !st.Plan.Select.ASCII && !c.Dialect().UTF8:
		return "it has names that are not ASCII, and the encoding is not UTF8"
	}
	for _, oid := range st.Types {
		if wire.IsUserType(oid) || oid == oidTimetz {
			return "a parameter is declared as timetz, or of a user's type"
		}
	}
	return c.ResultBypassReason()
}

// oidTimetz is the OID of PostgreSQL's type timetz.
const oidTimetz = 1266

// makePlan decides whether the request may use the cache. The plan is complete unless a.Bypass or err is set. Only the
// analysis tells whether the statement needs the system catalogs of the home shard or of all shards, so makePlan first
// tries what its last execution needed, which it records in Select.BeyondHome. It may wait, as makePlanIn does.
func (r *Read) makePlan(c Client, q Request) (p plan, a Answer, err error) {
	shape := q.Statement.Plan.Select
	for range scopes {
		t := r.cache.deps.Topology.Current()
		tried := homeShard
		if shape.BeyondHome {
			tried = allShards
		}
		p, a, err = r.makePlanIn(r.cache.snapshots[tried], t, c, q)
		if p.verdict == nil {
			shape.BeyondHome = false // The home shard's snapshot may be enough by the next execution.
		}
		if err != nil || a.Bypass != "" {
			return p, a, err
		}
		p.homeOnly = p.snapshot.onlyHome(t, p.verdict)
		shape.BeyondHome = !p.homeOnly && len(t.Shards) > 1
		if shape.BeyondHome == (tried == allShards) {
			return p, a, nil
		}
	}
	return p, Answer{Bypass: beingRead}, nil
}

// makePlanIn decides whether the request may use the cache, under the copy of the system catalogs that snapshots has
// for t. It may wait for that copy, and for the client's effective settings to be read.
func (r *Read) makePlanIn(snapshots *snapshots, t *topology.Topology, c Client, q Request) (p plan, a Answer, err error) {
	cache := r.cache
	st := q.Statement
	p.topology = t
	if p.snapshot, a.Bypass = snapshots.get(t, c.Task()); a.Bypass != "" {
		return p, a, nil
	}
	locals := c.Locals()
	if len(locals) > 0 && p.snapshot.schema.HasOwnSetConfig() {
		return p, Answer{Bypass: "its transaction has settings, and the database has a set_config of its own"}, nil
	}
	if p.profile, a.Bypass, err = cache.profileOf(c, p.snapshot, locals); p.profile == nil {
		return p, a, err
	}
	p.verdict = st.Plan.Select.Judge(p.snapshot.schema, &p.profile.session)
	a.Pure = p.verdict.Pure
	a.Bypass = p.verdict.Refusal
	if a.Bypass == "" {
		a.Bypass = cache.bypassReason(c, q, p)
	}
	return p, a, nil
}

// bypassReason returns why this execution must go to the primary although the statement itself may be cacheable, or "".
func (c *Cache) bypassReason(client Client, q Request, p plan) string {
	var params [][]byte
	if q.Binding != nil {
		params = q.Binding.Params.Values
	}
	switch snapshots := c.snapshots[p.snapshot.scope]; {
	case !client.ReadsCommitted(p.profile.readCommitted):
		return "its isolation level is above READ COMMITTED"
	case cacheable.ReadsClock(&q.Statement.Scanned, params):
		return cacheable.UsesClock
	case client.HasSessionBefore(snapshots.sessionsFrom):
		return "its session may have outdated defaults"
	case snapshots.anyDegraded():
		return "the WAL reader of a shard is absent or late"
	}
	return ""
}
