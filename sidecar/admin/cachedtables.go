package admin

import (
	"context"
	"slices"
	"time"

	"ringside/sidecar/admin/internal/payload"
	"ringside/sidecar/topology"
)

// The states of a TableCache.
const (
	TableCached  = "cached"  // results that read it are cached
	TableNear    = "near"    // and sidecars keep them in their own memory
	TablePaused  = "paused"  // its writes cost more than its hits saved
	TableLeaving = "leaving" // it was taken out, and its writers still do their part
)

// TableCache says how the results that read a table are cached.
type TableCache = payload.TableCache

// NewTableCache returns what a record says by itself.
func NewTableCache(c topology.CachedTable) TableCache {
	out := TableCache{State: TableCached, NearMS: float64(c.Near) / float64(time.Millisecond)}
	switch {
	case c.State == topology.CacheLeaving:
		out.State = TableLeaving
	case c.State != topology.CacheOn:
		out.State, out.PausedUntil = TablePaused, time.Unix(c.PausedUntil, 0).UTC()
	case c.Near > 0:
		out.State = TableNear
	default:
		out.KeyedBy, out.KeyedOnly = string(c.Keyed.Columns), c.Keyed.Only
	}
	if !c.Settled() {
		out.Waiting = "all sidecars to act on the change"
	}
	return out
}

// cachedRow is a cached table on the page.
type cachedRow struct{ Name, State, Detail string }

// cachedRows has first the tables that are not simply cached, since there may be hundreds of those.
func cachedRows(t *topology.Topology) []cachedRow {
	var notable, plain []cachedRow
	for _, record := range t.Results().Tables {
		c := NewTableCache(record)
		row := cachedRow{Name: record.Name, State: c.State}
		switch c.State {
		case TableCached:
			row.Detail = c.Keying()
		case TableNear:
			row.Detail = "with a lease of " + record.Near.String()
		case TablePaused:
			row.Detail = "until " + c.PausedUntil.Format("15:04 MST") + ", because its writes cost more than its hits saved"
		}
		if row.State == TableCached && row.Detail == "" {
			plain = append(plain, row)
		} else {
			notable = append(notable, row)
		}
	}
	return append(notable, plain...)
}

// CacheRequest names tables whose results are to be cached, or no longer. All of them are changed, or none.
type CacheRequest = payload.CacheRequest

// CacheChange is what came of a CacheRequest that was accepted.
type CacheChange struct {
	Tables   []string `json:"tables"` // as schema.name
	Notes    []string `json:"notes"`
	Warnings []string `json:"warnings"`
	Epoch    uint64   `json:"epoch"`
}

func (s *Server) cacheTables(ctx context.Context, body []byte) (any, error) {
	want, err := readCacheRequest(body)
	if err != nil {
		return nil, err
	}
	if want.Follow && (!want.All || want.Near != "") {
		return nil, &bodyError{"follow needs all, and has no near"}
	}
	var near time.Duration
	if want.Near != "" {
		if near, err = time.ParseDuration(want.Near); err != nil || near <= 0 {
			return nil, &bodyError{"near must be a duration above 0, such as 5ms"}
		}
	}
	if s.deps.Tables.Cache == nil {
		return nil, errNotOffered
	}
	change, err := s.deps.Tables.Cache(ctx, want, near)
	return change.answer(want), err
}

func (s *Server) uncacheTables(ctx context.Context, body []byte) (any, error) {
	want, err := readCacheRequest(body)
	switch {
	case err != nil:
		return nil, err
	case want.Near != "":
		return nil, &bodyError{"uncache has no near"}
	case want.Follow:
		return nil, &bodyError{"uncache has no follow: all ends it"}
	case s.deps.Tables.Uncache == nil:
		return nil, errNotOffered
	}
	change, err := s.deps.Tables.Uncache(ctx, want)
	return change.answer(want), err
}

func readCacheRequest(body []byte) (want CacheRequest, err error) {
	switch err = decodeBody(body, &want); {
	case err != nil:
	case want.All && len(want.Tables) > 0:
		err = &bodyError{"there are both tables and all"}
	case !want.All && len(want.Tables) == 0, slices.Contains(want.Tables, ""):
		err = &bodyError{"tables is missing: name some, or set all"}
	}
	return want, err
}

func (c CacheChange) answer(want CacheRequest) any {
	for _, list := range []*[]string{&c.Tables, &c.Notes, &c.Warnings} {
		*list = append([]string{}, *list...) // [] in JSON, not null
	}
	if want.DryRun {
		return cacheDryRun{c}
	}
	return c
}

type cacheDryRun struct{ CacheChange }

func (cacheDryRun) changedNothing() {}
