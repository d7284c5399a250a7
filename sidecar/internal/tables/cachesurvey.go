package tables

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"ringside/internal/each"
	"ringside/shard/origin"
	"ringside/sidecar/topology"
)

// CacheSurvey is what the shards say of the tables whose results are cached, or are to be.
type CacheSurvey struct {
	home   string
	tables map[string]*CacheCandidate // by schema.table
	// NotLogical names the shards whose wal_level is not logical.
	NotLogical []string
	// Err is that of a shard that did not answer.
	Err error
}

// CacheCandidate is what the shards say of one table or view.
type CacheCandidate struct {
	Name      string // schema.table
	OnHome    bool   // the home shard has it
	visible   bool   // there, its name without the schema leads to it too
	own       bool   // ringside's
	extension string
	whole     bool // there, it is a permanent table, and no partition
	unsuited  bool // there, its definition rules caching out, whatever rights ringside has
	// Reason and Cure are origin.RelationFacts.Uncacheable of the first shard that has any.
	Reason, Cure string
	// Of the shards that have the table, Lacking names those where a part of it lacks the trigger, and Triggered those
	// where a part has it.
	Lacking, Triggered []string
}

// SurveyCache asks all shards of t about the named tables, or about all if names is nil.
func (r *Registry) SurveyCache(ctx context.Context, t *topology.Topology, names []string) CacheSurvey {
	var bare []string
	for _, name := range names {
		for more := true; more; _, name, more = strings.Cut(name, ".") { // the schema may end at any dot
			bare = append(bare, name)
		}
	}
	answers, errs := make([]origin.Relations, len(t.Shards)), make([]error, len(t.Shards))
	each.Parallel(t.Shards, func(i int, sh topology.Shard) {
		if answers[i], errs[i] = origin.InspectRelations(ctx, r.DSN(sh), bare); errs[i] != nil {
			errs[i] = fmt.Errorf("shard %s: %w", sh.Name, errs[i])
		}
	})
	s := CacheSurvey{home: t.Home(), Err: cmp.Or(errs...)}
	for i, sh := range t.Shards {
		if errs[i] == nil {
			s.add(sh.Name, answers[i])
		}
	}
	return s
}

func (s *CacheSurvey) add(shard string, answer origin.Relations) {
	if s.tables == nil {
		s.tables = map[string]*CacheCandidate{}
	}
	if answer.WALLevel != "logical" {
		s.NotLogical = append(s.NotLogical, shard)
	}
	for _, f := range answer.All {
		c := s.tables[f.Name()]
		if c == nil {
			c = &CacheCandidate{Name: f.Name()}
			s.tables[c.Name] = c
		}
		if shard == s.home {
			c.OnHome, c.visible, c.own, c.extension = true, f.Visible, f.Own, f.Extension
			c.whole = (f.Kind == "r" || f.Kind == "p") && f.Root == "" && !f.Temporary
			c.unsuited = f.Foreign || f.Unlogged || f.Inheritance || f.RowSecurity
		}
		if reason, cure := f.Uncacheable(); reason != "" && (c.Reason == "" || shard == s.home) {
			if c.Reason, c.Cure = reason, cure; shard != s.home {
				c.Reason = "on shard " + shard + " " + reason
			}
		}
		if f.Root != "" {
			continue // its trigger counts for its root
		}
		if !f.Triggered {
			c.Lacking = append(c.Lacking, shard)
		}
		if f.AnyTrigger {
			c.Triggered = append(c.Triggered, shard)
		}
	}
}

// Table returns what the shards say of schema.table; the zero value if none has it.
func (s CacheSurvey) Table(name string) CacheCandidate {
	if c := s.tables[name]; c != nil {
		return *c
	}
	return CacheCandidate{}
}

// Lapsed reports whether a migration has dropped or renamed the table, or has made it one that cannot be cached.
func (c CacheCandidate) Lapsed() bool { return !c.whole || c.unsuited }

// ApplicationTables returns the home shard's permanent tables by name, without partitions and without those of ringside
// and of extensions.
func (s CacheSurvey) ApplicationTables() (all []CacheCandidate) {
	for _, name := range slices.Sorted(maps.Keys(s.tables)) {
		if c := s.tables[name]; c.whole && !c.own && c.extension == "" {
			all = append(all, *c)
		}
	}
	return all
}

// Resolve finds a table of the home shard as a keyspace's table is found. The error is a *topology.Refusal.
func (s CacheSurvey) Resolve(name string) (CacheCandidate, error) {
	for _, c := range s.tables {
		if _, bare, _ := strings.CutLast(c.Name, "."); c.OnHome && (c.Name == name || c.visible && bare == name) {
			return *c, nil
		}
	}
	return CacheCandidate{}, &topology.Refusal{Unknown: true, Reason: fmt.Sprintf(
		"shard %s has no table %s: give the name without quotes, and as schema.name if it is not on the search path",
		s.home, name)}
}

// Cacheable returns schema.table for a name. The error is a *topology.Refusal.
func (s CacheSurvey) Cacheable(name string) (string, error) {
	c, err := s.Resolve(name)
	if err == nil && c.Reason != "" {
		err = refuse("%s cannot be cached, because %s: %s", c.Name, c.Reason, c.Cure)
	}
	return c.Name, err
}

// AllCacheable returns the application's tables that can be cached, and the others by the reason against them.
// ringside's own are in neither.
func (s CacheSurvey) AllCacheable() (names []string, passed map[string][]string) {
	passed = map[string][]string{}
	for _, name := range slices.Sorted(maps.Keys(s.tables)) {
		switch c := s.tables[name]; {
		case !c.OnHome, c.own:
		case c.extension != "":
			why := "it belongs to the extension " + c.extension
			passed[why] = append(passed[why], name)
		case c.Reason != "":
			why := c.Reason + ": " + c.Cure
			passed[why] = append(passed[why], name)
		default:
			names = append(names, name)
		}
	}
	return names, passed
}

// FoundCached returns a cluster's first topology with the named tables enrolled. It warns of each that it leaves out.
func (r *Registry) FoundCached(ctx context.Context, t *topology.Topology, names []string) (*topology.Topology, error) {
	if len(names) == 0 || t.Format() < topology.Format3 {
		return t, nil
	}
	s := r.SurveyCache(ctx, t, names)
	var fit []string
	for _, name := range names {
		full, err := s.Cacheable(name)
		if err == nil {
			fit = append(fit, full)
			continue
		}
		if full == "" && s.Err != nil {
			err = s.Err
		}
		r.Log.Warn("a table of postgres.cached_tables is left out: once it is fit, run `ringside table cache`",
			"table", name, "error", err)
	}
	return topology.FoundResults(t, fit)
}

// CachedNamed returns the cached tables that a name, with or without its schema, may stand for.
func CachedNamed(t *topology.Topology, name string) (all []string) {
	for _, c := range t.Results().Tables {
		if _, bare, _ := strings.Cut(c.Name, "."); c.Name == name || bare == name {
			all = append(all, c.Name)
		}
	}
	return all
}
