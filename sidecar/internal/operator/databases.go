package operator

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"ringside/cache"
	"ringside/ring"
	"ringside/sidecar/admin"
	"ringside/sidecar/internal/databases"
	"ringside/sidecar/topology"
)

// Databases asks all cache servers for their databases. It implements admin.Deps.Databases.
func (c *Caches) Databases(ctx context.Context) admin.DatabaseList {
	t := c.Topology.Current()
	survey := c.Placer.Surveyor.Survey(ctx, t)
	list := admin.DatabaseList{
		Epoch: t.Epoch, Warnings: append([]string{}, survey.Problems(t)...), Unreachable: map[string]string{},
	}
	for _, r := range survey.Report(t) {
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
func databaseChange(want admin.Change) change {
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
	var held []string
	for _, n := range t.DatabasesOn(name) {
		held = append(held, fmt.Sprint("database ", n))
	}
	if survey[name].Err == nil || len(held) == 0 {
		return nil
	}
	return topology.Refusef("cache server %s is away and holds %s: bring it back, or give its keys up with "+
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

// leftBehindWarning warns of the databases that have keys on a server that is drained or removed, and that do not move
// because no client has used them through ringside.
func leftBehindWarning(survey databases.Survey, t *topology.Topology, want admin.Change) string {
	var found, first string
	for n, keys := range survey[want.Name].Keys {
		if keys == 0 || !unused(t, n) {
			continue
		}
		if first == "" {
			first = strconv.Itoa(n)
		} else {
			found += ", "
		}
		found += fmt.Sprintf("%d in database %d", keys, n)
	}
	if found == "" {
		return ""
	}
	cure := fmt.Sprintf("`ringside database move %s --to SERVER`", first)
	if want.Verb == admin.RemoveCache {
		addr := t.Caches[t.CacheIndex(want.Name)].Addr
		cure = fmt.Sprintf("`ringside cache add %s %s --weight 0 --wait`, then %s", want.Name, addr, cure)
	}
	if t.Format() == topology.Format1 {
		cure = "`ringside cluster upgrade`, then " + cure
	}
	return fmt.Sprintf("keys of databases that were never used through ringside stay behind on %s (%s). To take them "+
		"along: %s", want.Name, found, cure)
}

// joinWarnings joins the warnings that are not empty.
func joinWarnings(all []string) string {
	return strings.Join(slices.DeleteFunc(all, func(w string) bool { return w == "" }), "; ")
}
