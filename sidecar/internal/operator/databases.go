package operator

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"ringside/cache"
	"ringside/internal/each"
	"ringside/internal/finding"
	"ringside/ring"
	"ringside/sidecar/admin"
	"ringside/sidecar/internal/databases"
	"ringside/sidecar/internal/feed"
	"ringside/sidecar/topology"
)

// Databases asks all cache servers for their databases. It implements admin.Deps.Databases.
func (c *Caches) Databases(ctx context.Context) admin.DatabaseList {
	t := c.Topology.Current()
	survey := c.Placer.Surveyor.Survey(ctx, t)
	warnings := each.Map(survey.Problems(t), finding.Finding.String)
	list := admin.DatabaseList{
		Epoch: t.Epoch, Warnings: append([]string{}, warnings...), Unreachable: map[string]string{},
	}
	for _, r := range survey.Report(t) {
		if r.Number == 0 { // all servers have ringside's own keys in it, which would look like leftovers
			maps.DeleteFunc(r.Keys, func(name string, _ int64) bool { return !holdsDatabase0(t, name) })
		}
		d := admin.DatabaseKeys{Database: admin.DatabaseIn(t, r.Number), Keys: r.Keys}
		list.Databases = append(list.Databases, d)
	}
	for name, s := range survey {
		if s.Err != nil {
			list.Unreachable[name] = s.Err.Error()
		}
	}
	return list
}

// holdsDatabase0 reports whether a server owns plain keys of database 0, or is handing some over.
func holdsDatabase0(t *topology.Topology, name string) bool {
	for v, owner := range t.PlainTable() {
		h := t.HandoverOf(uint16(v))
		if owner != ring.None && t.Caches[owner].Name == name || h >= 0 && t.Handovers[h].From == name {
			return true
		}
	}
	return false
}

// changeDatabase moves or spreads a database. Nothing is committed until the whole change has passed its dry run.
func (c *Caches) changeDatabase(ctx context.Context, want admin.Change) (admin.Changed, error) {
	t, next := c.Topology.Current(), databaseChange(want)
	survey := c.Placer.Surveyor.Survey(ctx, t)
	placed, err := withServer(t, want, survey)
	if err != nil {
		return admin.Changed{}, err
	}
	to, err := next(placed)
	if err == nil && to != placed {
		err = c.tryHandovers(ctx, to, nil)
	}
	if err != nil {
		return admin.Changed{}, err
	}
	warnings := evictionWarnings(survey, to, []int{want.Database})
	warnings = append(warnings, hiddenKeysWarnings(survey, t, to, want.Database)...)
	if to != placed {
		if want.Verb == admin.SpreadDatabase {
			warnings = append(warnings, crossSlotWarning)
		}
		warnings = append(warnings, aofWarnings(survey, to, []int{want.Database})...)
		warnings = append(warnings, durabilityWarning(to))
	}
	d := admin.DatabaseIn(to, want.Database)
	changed := admin.Changed{Epoch: t.Epoch, State: string(d.State), Summary: d.String()}
	changed.Warning = joinWarnings(warnings)
	if want.DryRun {
		return changed, nil
	}
	if err := c.Placer.PlaceFor(ctx, want.Database, want.Name); err != nil {
		return admin.Changed{}, err
	}
	if t, err = c.commit(ctx, want, next); err != nil {
		return admin.Changed{}, err
	}
	changed.Epoch = t.Epoch
	return changed, nil
}

// databaseChange returns the change that a request for a database asks for. It leaves the first placement of a database
// to the Placer, which looks for the server that has its keys.
func databaseChange(want admin.Change) feed.Change {
	if want.Verb == admin.SpreadDatabase {
		return (*topology.Topology).SpreadDatabase0
	}
	return func(t *topology.Topology) (*topology.Topology, error) {
		if unused(t, want.Database) {
			return nil, errors.New("the ring is being changed by others: try again")
		}
		return t.MoveDatabase(want.Database, want.Name)
	}
}

func unused(t *topology.Topology, n int) bool { return n > 0 && t.DatabaseOf(n) == ring.None }

// withServer returns t as it will be when the Placer has given the database its first server; t if it needs none.
func withServer(t *topology.Topology, want admin.Change, survey databases.Survey) (*topology.Topology, error) {
	if !unused(t, want.Database) {
		return t, nil
	}
	if _, err := t.PlaceDatabase(want.Database, want.Name); err != nil {
		return nil, err // faults of the request come before those of the servers
	}
	first, err := survey.Choose(t, want.Database, want.Name)
	if err != nil {
		return nil, err
	}
	return t.PlaceDatabase(want.Database, first)
}

// surveyDeparture surveys a server that is to be drained or removed. The others are asked only if it has whole
// databases for them to take, because each one that is away delays the answer.
func (c *Caches) surveyDeparture(ctx context.Context, name string) databases.Survey {
	t := c.Topology.Current()
	switch i := t.CacheIndex(name); {
	case len(t.DatabasesOn(name)) > 0:
		return c.Placer.Surveyor.Survey(ctx, t)
	case i >= 0 && c.Prober.Statuses()[name].HealthyFor > 0:
		return c.Placer.Surveyor.Ask(ctx, []cache.ServerConfig{c.ServerConfig(t.Caches[i])})
	}
	return nil
}

// awayWithDatabases refuses to drain or remove a server that has whole databases and did not answer the survey. It
// names them all, because --lose-keys gives them all up. The topology may not show yet that the server is away.
func awayWithDatabases(survey databases.Survey, t *topology.Topology, name string) error {
	held := each.Map(t.DatabasesOn(name), func(n int) string { return fmt.Sprint("database ", n) })
	if survey[name].Err == nil || len(held) == 0 {
		return nil
	}
	return topology.Refusef("cache server %s is unreachable and holds %s: bring it back, or give its keys up with "+
		"`ringside cache remove %[1]s --lose-keys`", name, strings.Join(held, ", "))
}

// describeDeparture says what becomes of the whole databases of a server that is drained or removed by the change from
// t to next.
func describeDeparture(t, next *topology.Topology, want admin.Change) string {
	var parts []string
	for _, n := range t.DatabasesOn(want.Name) {
		switch was := admin.DatabaseIn(t, n); {
		case !want.LoseKeys:
			parts = append(parts, admin.DatabaseIn(next, n).String())
		case was.State == admin.DatabaseMoving:
			parts = append(parts, fmt.Sprintf("database %d is given up if %s has its only complete copy", n, want.Name))
		default:
			parts = append(parts, fmt.Sprintf("database %d is given up", n))
		}
	}
	return strings.Join(parts, "; ")
}

// evictionWarnings warns of each of the numbered databases that is, in t, on a server that evicts all keys.
func evictionWarnings(survey databases.Survey, t *topology.Topology, numbers []int) []string {
	var all []string
	for _, n := range numbers {
		if server := admin.DatabaseIn(t, n).Server; survey[server].EvictsAll {
			all = append(all, fmt.Sprintf("%s evicts any key when it is full, also those of database %d: set its "+
				"maxmemory-policy to noeviction", server, n))
		}
	}
	return all
}

// hiddenKeysWarnings warns of the servers whose keys in database n are not served, if the change from t to next gives
// that database its first server.
func hiddenKeysWarnings(survey databases.Survey, t, next *topology.Topology, n int) []string {
	if !unused(t, n) {
		return nil
	}
	var all []string
	d := admin.DatabaseIn(next, n)
	for _, c := range t.Caches {
		switch s := survey[c.Name]; {
		case c.Name == d.Server || c.Name == d.From:
		case s.Err != nil:
			all = append(all, fmt.Sprintf("%s cannot be asked: any keys that it has in database %d stay there, and "+
				"clients cannot read them", c.Name, n))
		case s.Keys[n] > 0:
			all = append(all, fmt.Sprintf("the %d keys that %s has in database %d stay there, and clients cannot "+
				"read them", s.Keys[n], c.Name, n))
		}
	}
	return all
}

// aofWarnings warns of each of the numbered databases that moves, in t, from a server with AOF to one without.
func aofWarnings(survey databases.Survey, t *topology.Topology, numbers []int) []string {
	var all []string
	for _, n := range numbers {
		var without []string
		compare := func(handover int, to uint16) {
			if handover < 0 || to == ring.None || !survey[t.Handovers[handover].From].AOF {
				return
			}
			name := t.Caches[to].Name
			if s, asked := survey[name]; asked && s.Err == nil && !s.AOF && !slices.Contains(without, name) {
				without = append(without, name)
			}
		}
		if n > 0 {
			compare(t.DatabaseHandover(n), t.DatabaseOf(n))
		} else {
			for v, to := range t.PlainTable() {
				compare(t.HandoverOf(uint16(v)), to)
			}
		}
		if slices.Sort(without); len(without) > 0 {
			all = append(all, fmt.Sprintf("database %d moves from a server with AOF to one without (%s), where a "+
				"restart loses all writes since the last snapshot: set appendonly to yes there",
				n, strings.Join(without, ", ")))
		}
	}
	return all
}

// crossSlotWarning is for a whole database 0 that is spread.
const crossSlotWarning = "applications that use keys of several hash tags together, as most job queues do, will get " +
	"CROSSSLOT in database 0. To make it whole again: `ringside database move 0 --to SERVER`"

// joinWarnings joins the warnings that are not empty.
func joinWarnings(all []string) string {
	return strings.Join(slices.DeleteFunc(all, func(w string) bool { return w == "" }), "; ")
}
