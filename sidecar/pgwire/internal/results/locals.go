package results

import (
	"slices"

	"ringside/internal/resultcache"
	"ringside/internal/sql/cacheable"
	sqlplan "ringside/internal/sql/plan"
)

// This file predicts a server's answer to a statement that only changes the settings of its transaction, so that such
// a statement needs no session.

// needsServer reports whether only a server can tell the effect of a setting, because the setting may shape an answer
// or may be refused.
func needsServer(schema *cacheable.Schema, s sqlplan.Setting) bool {
	return !s.Plain || schema.MayRead(s.Name)
}

// KnowsSetConfig reports whether the client's calls of set_config are certain to reach the built-in function. It may
// wait for the system catalogs to be read. It is false without them, and while the client must bypass the cache.
func (r *Read) KnowsSetConfig(c Client) bool {
	if c.ResultBypassReason() != "" {
		return false
	}
	snap, why := r.cache.snapshots[homeShard].get(r.cache.deps.Topology.Current(), c.Task())
	return why == "" && !snap.schema.HasOwnSetConfig()
}

// PredictSetConfig predicts what set_config returns for each of next, the settings that the client is about to give its
// transaction. It returns nil unless the client may use the cache, and a server is known to accept them all without
// reporting a changed parameter. To learn that, it may try them in a session on the home shard, and err is that
// request's failure. Like a hit, a value that only a server can tell reflects all DDL that has been acknowledged.
func (r *Read) PredictSetConfig(c Client, next []sqlplan.Setting) (shown []string, err error) {
	if c.ResultBypassReason() != "" {
		return nil, nil
	}
	locals := append(c.Locals(), next...)
	for range fetchTries {
		p := plan{topology: r.cache.deps.Topology.Current(), homeOnly: true}
		var why string
		p.snapshot, why = r.cache.snapshots[homeShard].get(p.topology, c.Task())
		if why != "" || p.snapshot.schema.HasOwnSetConfig() {
			return nil, nil
		}
		p.profile, _, err = r.cache.profileOf(c, p.snapshot, locals)
		if p.profile == nil || p.profile.changesReported || !c.ReadsCommitted(p.profile.readCommitted) {
			return nil, err
		}
		asked := func(s sqlplan.Setting) bool { return needsServer(p.snapshot.schema, s) }
		if !slices.ContainsFunc(next, asked) {
			return p.show(next), nil
		}
		if p.topology != r.cache.deps.Topology.Current() { // The topology has changed during a wait.
			continue
		}
		r.scratch = append(r.scratch[:0], make([]byte, keyHead)...) // No entry has this key: only the token matters.
		r.needs.findDefinitions(p.snapshot, 0)
		confirmed := r.lookUp(c, p)
		if r.lookup.Outcome == resultcache.Bypass {
			return nil, nil
		}
		if confirmed {
			return p.show(next), nil
		}
	}
	return nil, nil
}

// show returns what set_config returns for each setting in last, the final entries in the list of the client's
// transaction-local settings. It takes the values that only a server can tell from p.profile, a session's report, which
// must have been read under that list.
func (p plan) show(last []sqlplan.Setting) []string {
	shown := make([]string, len(last))
	byServer := p.profile.shown
	for i, s := range slices.Backward(last) {
		shown[i] = s.Value
		if needsServer(p.snapshot.schema, s) {
			shown[i] = byServer[len(byServer)-1]
			byServer = byServer[:len(byServer)-1]
		}
	}
	return shown
}
