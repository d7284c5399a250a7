package enrolment

import (
	"slices"
	"strings"
)

// KeyedFormat is the cluster format from which tokens have a copy on each cache server, tables have keyed columns, and
// results are sealed.
const KeyedFormat = 4

// Results is what a topology records of cached SELECT results, from format 3 on.
type Results struct {
	Tables []Table `json:"tables,omitempty"` // sorted by name
	Since  uint64  `json:"since,omitempty"`  // the epoch in which Tables last changed
	Flush  uint64  `json:"flush,omitempty"`  // the epoch in which all results were last flushed

	// The rest is of KeyedFormat.

	// Upgraded is the epoch in which the cluster got that format; 0: it began in it.
	Upgraded uint64      `json:"upgraded,omitempty"`
	Remote   RemoteFlush `json:"remote,omitzero"`

	// Follows says that each table which can be cached gets a record, unless it is Excluded.
	Follows bool `json:"follows,omitempty"`
	// Excluded has the names that an operator has taken out while Follows, sorted. Topologies share the slice.
	Excluded []string `json:"excluded,omitempty"`
}

// RemoteFlush is the last flush of a shard other than the home shard.
type RemoteFlush struct {
	Epoch uint64 `json:"epoch"`
	Home  uint64 `json:"home"` // Results.HomeFlush before it
}

// HomeFlush is Flush for the results that read only home tables.
func (r Results) HomeFlush() uint64 {
	if r.Flush == r.Remote.Epoch {
		return r.Remote.Home
	}
	return r.Flush
}

// Table returns the record of schema.table, or nil.
func (r *Results) Table(name string) *Table {
	if at, found := r.search(name); found {
		return &r.Tables[at]
	}
	return nil
}

// Enrol returns the record of a table, which it adds if there is none. It ends the table's exclusion.
func (r *Results) Enrol(name string) *Table {
	if at := slices.Index(r.Excluded, name); at >= 0 {
		r.Excluded = slices.Concat(r.Excluded[:at], r.Excluded[at+1:])
	}
	at, found := r.search(name)
	if !found {
		r.Tables = slices.Insert(r.Tables, at, Table{Name: name, State: On})
	}
	return &r.Tables[at]
}

// Add enrols tables, also those that are leaving. Any other record stays as it is.
func (r *Results) Add(names ...string) {
	for _, name := range names {
		if record := r.Enrol(name); record.State == Leaving {
			record.State = On
		}
	}
}

// Exclude keeps tables from being enrolled by following. It does nothing unless r Follows.
func (r *Results) Exclude(names ...string) {
	if r.Follows {
		all := slices.Concat(r.Excluded, names)
		slices.Sort(all)
		r.Excluded = slices.Compact(all)
	}
}

// Excludes reports whether schema.table is Excluded.
func (r Results) Excludes(name string) bool { return slices.Contains(r.Excluded, name) }

func (r *Results) search(name string) (at int, found bool) {
	return slices.BinarySearchFunc(r.Tables, name, func(t Table, name string) int { return strings.Compare(t.Name, name) })
}
