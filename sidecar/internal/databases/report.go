package databases

import (
	"ringside/internal/finding"
	"ringside/ring"
	"ringside/sidecar/topology"
)

// State is how a database stands in the topology.
type State string

// The states.
const (
	Spread State = "spread" // only database 0
	Whole  State = "whole"
	Moving State = "moving" // to another server; database 0 also onto one server, or off it
	Unused State = "unused" // it has no server yet
)

// Report describes one database.
type Report struct {
	Number int
	State  State
	// Server has the whole database, or is about to get it. From is its former server while it moves. For database 0
	// either is empty where it stands for the ring.
	Server, From string
	Keys         map[string]int64 // by server, for those that have answered and have any
	EvictsAll    bool             // of Server
}

// Report describes all databases, in the order of their numbers.
func (s Survey) Report(t *topology.Topology) []Report {
	reports := make([]Report, topology.Databases)
	for n := range reports {
		r := Report{Number: n, State: Unused, Keys: map[string]int64{}}
		if n == 0 {
			r.State = Spread
		}
		if i := t.DatabaseOf(n); i != ring.None {
			r.State, r.Server = Whole, t.Caches[i].Name
			r.EvictsAll = s[r.Server].EvictsAll
		}
		if from, moving := t.DatabaseMove(n); moving {
			r.State, r.From = Moving, from
		}
		for _, name := range s.WithKeys(n) {
			r.Keys[name] = s[name].Keys[n]
		}
		reports[n] = r
	}
	return reports
}

// Problems returns what an operator should see to about the whole databases, each with its cure.
func (s Survey) Problems(t *topology.Topology) []finding.Finding {
	var problems []finding.Finding
	add := func(problem finding.Finding) { problems = append(problems, problem) }
	for _, r := range s.Report(t) {
		if r.Server == "" || t.Undecided() {
			continue
		}
		if r.EvictsAll {
			add(finding.Newf("database %d is on cache server %s, which evicts any key when it is full", r.Number, r.Server).
				Fixf("set its maxmemory-policy to noeviction, or run `ringside database move %d --to SERVER`", r.Number))
		}
		if r.State == Moving {
			continue
		}
		switch c := &t.Caches[t.DatabaseOf(r.Number)]; {
		case c.State == topology.Down || c.RunID == "":
			add(finding.Newf("database %d cannot be used while cache server %s is unreachable", r.Number, r.Server).
				Fixf("bring it back, or give the database up with `ringside cache remove %s --lose-keys`", r.Server))
		case s[c.Name].Err == nil && s[c.Name].Databases <= r.Number:
			add(finding.Newf("database %d is on cache server %s, which refuses SELECT %[1]d", r.Number, r.Server).
				Fixf("raise its setting `databases`, or allow SELECT in its ACL"))
		case c.State == topology.Draining:
			add(finding.Newf("cache server %s is draining and still holds database %d", r.Server, r.Number).
				Fixf("run `ringside cache drain %s` again", r.Server))
		}
		for _, name := range s.WithKeys(r.Number) {
			if r.Number > 0 && name != r.Server {
				add(finding.Newf("database %d is on cache server %s, so clients cannot read the keys that %s has in its "+
					"database %[1]d", r.Number, r.Server, name).
					Fixf("they may be the only copy, so copy those that you need to %s before you delete them there", r.Server))
			}
		}
	}
	return problems
}
