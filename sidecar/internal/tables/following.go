package tables

import (
	"context"

	"ringside/internal/enrolment"
	"ringside/sidecar/topology"
)

// FollowCommand makes a running cluster cache all its tables, also later ones.
const FollowCommand = "`ringside table cache --all --follow`"

// CheckFollowing returns a *topology.Refusal if the cluster's format cannot record that new tables are cached.
func CheckFollowing(t *topology.Topology) error {
	if t.Format() >= enrolment.KeyedFormat {
		return nil
	}
	return refuse("caching new tables needs cluster format %d, and this cluster has format %d: "+
		"run `ringside cluster upgrade` first", enrolment.KeyedFormat, t.Format())
}

// FollowCure says how an operator makes a cluster cache new tables.
func FollowCure(t *topology.Topology) string {
	if CheckFollowing(t) != nil {
		return "run `ringside cluster upgrade`, and then " + FollowCommand
	}
	return "run " + FollowCommand
}

// StartFollowing enrols tables, and has the Enroller add later ones. Paused and near tables keep their state.
func StartFollowing(t *topology.Topology, names []string) (*topology.Topology, error) {
	if err := CheckFollowing(t); err != nil {
		return nil, err
	}
	return ChangeResults(t, func(r *enrolment.Results) {
		r.Follows, r.Excluded = true, nil
		r.Add(names...)
	})
}

// FoundFollowing is StartFollowing for a cluster's first topology. It returns t if the format is too old.
func (r *Registry) FoundFollowing(ctx context.Context, t *topology.Topology) (*topology.Topology, error) {
	if CheckFollowing(t) != nil {
		return t, nil
	}
	names, _ := r.SurveyCache(ctx, t, nil).AllCacheable() // the Enroller makes up for a shard that does not answer
	t, err := topology.FoundResults(t, names)
	if err != nil {
		return nil, err
	}
	return amend(t, func(r *enrolment.Results) { r.Follows = true })
}

// Uncache takes tables out, and keeps the Enroller from adding them again.
func Uncache(t *topology.Topology, names []string) (*topology.Topology, error) {
	return uncacheAnd(t, names, func(r *enrolment.Results) { r.Exclude(names...) })
}

// UncacheAll takes all tables out, and stops the Enroller.
func UncacheAll(t *topology.Topology) (*topology.Topology, error) {
	return uncacheAnd(t, CachedNames(t), func(r *enrolment.Results) { r.Follows, r.Excluded = false, nil })
}

// CachedNames returns the names of the tables that have a record.
func CachedNames(t *topology.Topology) (names []string) {
	for _, record := range t.Results().Tables {
		names = append(names, record.Name)
	}
	return names
}

// followSurvey returns the topology whose records agree with a survey of all tables, which may be t. Pure.
//
// A table on which ringside has only lost a right keeps its record, so that /status names the cure.
func followSurvey(t *topology.Topology, s CacheSurvey) (*topology.Topology, error) {
	results := t.Results()
	if s.Err != nil || !results.Follows {
		return t, s.Err
	}
	var wanted, lapsed []string
	for _, table := range s.ApplicationTables() {
		if table.Reason == "" && !results.Excludes(table.Name) {
			wanted = append(wanted, table.Name)
		}
	}
	for _, record := range results.Tables {
		if s.Table(record.Name).Lapsed() {
			lapsed = append(lapsed, record.Name)
		}
	}
	return uncacheAnd(t, lapsed, func(r *enrolment.Results) { r.Add(wanted...) })
}

// uncacheAnd takes tables out, and makes another change in the same epoch.
func uncacheAnd(t *topology.Topology, names []string, change func(*enrolment.Results)) (*topology.Topology, error) {
	next, err := topology.UncacheTables(t, names...)
	switch {
	case err != nil:
		return nil, err
	case next == t:
		return ChangeResults(t, change)
	}
	return amend(next, change)
}

// amend changes a topology that is not stored yet, and keeps its epoch.
func amend(t *topology.Topology, change func(*enrolment.Results)) (*topology.Topology, error) {
	content := t.Content()
	change(&content.Results)
	return topology.New(content)
}
