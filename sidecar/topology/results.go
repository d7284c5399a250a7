package topology

import (
	"fmt"
	"slices"
	"time"

	"ringside/internal/enrolment"
	"ringside/internal/tabletoken"
)

// CacheState says whether results that read a table are cached.
type CacheState = enrolment.State

// The states of a CachedTable.
const (
	CacheOn      = enrolment.On
	CacheLeaving = enrolment.Leaving
	CachePausing = enrolment.Pausing
	CachePaused  = enrolment.Paused
)

// CachedTable is the record of a table that `ringside table cache` has enrolled. SettleResults completes its changes.
type CachedTable = enrolment.Table

// Results is what a topology records of cached SELECT results, from format 3 on.
type Results = enrolment.Results

// resultIndex is what follows from Results.
type resultIndex struct {
	byToken map[tabletoken.ID]CachedTable // with a record for the catalogs that has the longest leases
	flush   uint64
}

func (c *Content) indexResults() (x resultIndex) {
	if len(c.Results.Tables) == 0 {
		return x
	}
	x.byToken, x.flush = map[tabletoken.ID]CachedTable{}, max(c.Results.Flush, c.Results.Upgraded)
	catalog := CachedTable{State: CachePaused}
	for _, table := range c.Results.Tables {
		id := tabletoken.Of(table.Name)
		x.byToken[id], x.byToken[id.Bulk()] = table, table
		catalog.NearReads = max(catalog.NearReads, table.NearReads)
		catalog.NearWrites = max(catalog.NearWrites, table.NearWrites)
		if table.HasTrigger() {
			catalog.State = CacheOn
		}
	}
	x.byToken[tabletoken.Catalog] = catalog
	for _, epoch := range c.Flush.Values {
		x.flush = max(x.flush, epoch)
	}
	for _, table := range c.Tables {
		x.flush = max(x.flush, table.Flush)
	}
	return x
}

// Results returns the records of the cached tables. Their slice is shared: read only. Its Flush includes the flushes of
// any shard or table, since a result does not say which rows it has read.
func (t *Topology) Results() Results {
	r := t.content.Results
	r.Flush = t.results.flush
	return r
}

// Token returns the record of the table that has a token, or the zero value. That of tabletoken.Catalog is CacheOn
// while any table has its trigger.
func (t *Topology) Token(id tabletoken.ID) CachedTable {
	if id.IsValue() {
		id = id.Bulk()
	}
	return t.results.byToken[id]
}

// CachesResults reports whether any sidecar may be serving results.
func (t *Topology) CachesResults() bool { return t.Token(tabletoken.Catalog).State == CacheOn }

// CacheTables enrols tables, or ends their pause, and gives them a near lease, which may be 0.
func CacheTables(t *Topology, near time.Duration, names ...string) (*Topology, error) {
	if t.Format() < Format3 {
		return nil, refuse("caching results needs cluster format 3, and this cluster has format %d: "+
			"run `ringside cluster upgrade` first", t.Format())
	}
	return changeResults(t, func(r *Results) {
		for _, name := range names {
			c := r.Enrol(name)
			c.State, c.Pauses, c.PausedUntil = CacheOn, 0, 0
			c.SetNear(near)
		}
	})
}

// UncacheTables begins to take tables out. It passes over those that are not enrolled.
func UncacheTables(t *Topology, names ...string) (*Topology, error) {
	return changeCached(t, names, func(c *CachedTable) {
		c.State, c.PausedUntil = CacheLeaving, 0
		c.SetNear(0)
	})
}

// PauseTables begins the pauses of tables. length is given the number of pauses that one has had.
func PauseTables(t *Topology, now time.Time, length func(earlier int) time.Duration, names ...string) (*Topology, error) {
	return changeCached(t, names, func(c *CachedTable) {
		if c.State == CacheOn {
			c.State, c.PausedUntil, c.Pauses = CachePausing, now.Add(length(c.Pauses)).Unix(), c.Pauses+1
		}
	})
}

// ResumeTables ends the pauses that are over.
func ResumeTables(t *Topology, now time.Time) (*Topology, error) {
	return changeResults(t, func(r *Results) {
		for i := range r.Tables {
			if c := &r.Tables[i]; c.State == CachePaused && now.Unix() >= c.PausedUntil {
				c.State, c.PausedUntil = CacheOn, 0
			}
		}
	})
}

// SettleResults completes all changes. No sidecar may act by a topology from before t.Results().Since any more.
func SettleResults(t *Topology) (*Topology, error) {
	return changeResults(t, func(r *Results) {
		r.Tables = slices.DeleteFunc(r.Tables, func(c CachedTable) bool { return c.State == CacheLeaving })
		for i := range r.Tables {
			r.Tables[i].Settle()
		}
	})
}

// FlushResults makes all cached results useless.
func FlushResults(t *Topology) (*Topology, error) { return t.next((*Content).flushResults) }

func (c *Content) flushResults() {
	if len(c.Results.Tables) > 0 {
		c.Results.Flush = c.Epoch
	}
}

// FoundResults enrols tables in a topology that is not stored yet.
func FoundResults(t *Topology, names []string) (*Topology, error) {
	if len(names) == 0 || t.Format() < Format3 {
		return t, nil
	}
	c := t.Content()
	for _, name := range names {
		c.Results.Enrol(name)
	}
	c.Results.Since = t.Epoch
	return newBeside(c, t)
}

func changeCached(t *Topology, names []string, change func(*CachedTable)) (*Topology, error) {
	return changeResults(t, func(r *Results) {
		for i := range r.Tables {
			if slices.Contains(names, r.Tables[i].Name) {
				change(&r.Tables[i])
			}
		}
	})
}

func changeResults(t *Topology, change func(*Results)) (*Topology, error) {
	return t.next(func(next *Content) {
		if change(&next.Results); !slices.Equal(next.Results.Tables, t.content.Results.Tables) {
			next.Results.Since = next.Epoch
		}
	})
}

func (c *Content) checkResults() error {
	if c.Format < Format3 && c.Results.Since > 0 {
		return fmt.Errorf("cached tables need format %d", Format3)
	}
	for _, table := range c.Results.Tables {
		known := slices.Contains([]CacheState{CacheOn, CacheLeaving, CachePausing, CachePaused}, table.State)
		keyingFits := table.Reported == table.Reported.Union(table.Keyed) && table.Keyed.Valid() && table.Reported.Valid()
		if c.Format < enrolment.KeyedFormat {
			keyingFits = keyingFits && table.Reported.Columns == ""
		}
		if !known || !keyingFits || table.NearReads < 0 || table.NearReads > table.Near || table.Near > table.NearWrites {
			return fmt.Errorf("the record of the cached table %s is broken", table.Name)
		}
	}
	return nil
}
