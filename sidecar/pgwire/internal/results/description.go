package results

import (
	"fmt"
	"slices"
	"strings"

	"ringside/internal/each"
	"ringside/internal/enrolment"
	"ringside/internal/resultcache"
	"ringside/internal/schema"
	"ringside/internal/sql/cacheable"
	"ringside/internal/tabletoken"
	"ringside/sidecar/topology"
)

// scope says which shards a statement's result depends on. Each scope has its own snapshots, so that a shard that is
// down does not keep the results of home tables from being served (promise P11).
type scope uint8

const (
	// homeShard is the scope of statements whose tables are only on the home shard.
	homeShard scope = iota
	// allShards is the scope of all other statements.
	allShards
	// scopes is the number of scopes.
	scopes
)

// shardsOf returns the name of t's home shard, followed by the names of all its other shards if s is allShards.
func (s scope) shardsOf(t *topology.Topology) []string {
	names := []string{t.Home()}
	for _, sh := range t.Shards {
		if s == allShards && sh.Name != t.Home() {
			names = append(names, sh.Name)
		}
	}
	return names
}

// description is the part of a snapshot that lasts for as long as the system catalogs and the set of cached tables stay
// the same. Successive snapshots share it.
type description struct {
	// scope says which shards the description covers: the home shard alone, or all shards.
	scope scope
	// serial is the sequence number of this version of the system catalogs, server configurations and cached tables. It
	// rises by one with each new version for the same scope (the home shard alone, or all shards).
	serial uint64
	// format is the cluster format, the version of the shared data layout that the sidecars have agreed to use, when
	// the description was built.
	format int
	// since is the topology epoch (version) in which the list of cached tables had last changed when the description
	// was built.
	since uint64
	// shards names the shards whose system catalogs the description covers, the home shard first.
	shards []string
	// sources holds the system catalogs of each shard, in the order of shards.
	sources []*schema.Snapshot
	// configured holds for each shard, in the order of shards, a text of the configured server settings that go into a
	// result's cache key: those of extensions, and the built-in ones that differ from the home shard's.
	configured []string
	// versions holds for each shard, in the order of shards, a text that goes into every result's cache key. It changes
	// with the shard's entry in configured, and with each definition or right on which the results of any table may
	// depend. If byStamps is set, it changes with any other change of the system catalogs too.
	versions []string
	// defaults holds for each shard, in the order of shards, a text that changes with the default settings of its
	// database and roles (pgcatalog.ResultFacts.Defaults).
	defaults []string
	// schema holds the shards' system catalogs and the list of cached tables, in the form from which package cacheable
	// decides whether a statement is cacheable.
	schema *cacheable.Schema
	// byStamps is true if results get the keys of release 0.3.0, all of which change with any change of the system
	// catalogs. Sidecars of both releases then share their entries during an upgrade.
	byStamps bool

	// catalog is the catalog token, the cache entry that DDL invalidates. Every cached result depends on it.
	catalog resultcache.Token
	// tables holds the cached tables, in the order of the topology's records.
	tables []table
}

// table holds the tokens and the counters of a table whose results are cached.
type table struct {
	// own is the table's own token: the cache entry that any write of the table invalidates, and with it the results
	// that depend on it. A read depends on it unless it can use the tokens of single column values instead. It is not
	// in use while ownTokenRefusal is set.
	own resultcache.Token
	// bulk is the token, a cache entry, that a write invalidates if it does not report which column values it has
	// touched. Every result that is otherwise invalidated only by writes of certain values depends on it too.
	bulk resultcache.Token
	// ownVersion is a number that goes into the cache key of each result that any write of the table invalidates. When
	// the number changes, such results that were stored before are not found again.
	ownVersion int64
	// keyed lists the columns whose values are invalidated one by one, the best first. A cached read that is restricted
	// to some values of such a column survives the writes of rows with other values.
	keyed []keyedColumn
	// ownTokenRefusal is the reason, for the user, why reads that any write of the table would invalidate are not
	// cached. Only reads that are restricted to values of the columns in keyed are cached then. It is empty if all
	// reads may be cached.
	ownTokenRefusal string
	// usage counts the table's hits and misses.
	usage *tabletoken.Counter
}

// keyedColumn is a column of a cached table that has a token for each of its values.
type keyedColumn struct {
	// name is the column's name, without its schema and table.
	name string
	// qualified is the name as schema.table.column.
	qualified string
	// id identifies the column in the cache. It makes the key of each value's token, the cache entry that a write of a
	// row with that value invalidates.
	id tabletoken.Column
}

// describes reports whether d was built for the cached tables, the cluster format and the home shard that t has, and,
// if d covers all shards, for the same set of shards.
func (d *description) describes(t *topology.Topology) bool {
	if d.since != t.Results().Since || d.format != t.Format() || d.shards[0] != t.Home() {
		return false
	}
	if d.scope == homeShard {
		return true
	}
	lacks := func(s topology.Shard) bool { return !slices.Contains(d.shards, s.Name) }
	return len(d.shards) == len(t.Shards) && !slices.ContainsFunc(t.Shards, lacks)
}

// hasInputsOf reports whether d and next have the same copies of the system catalogs, the same server configurations
// and the same way of computing cache keys. Under the same topology, d can then be used in place of next.
func (d *description) hasInputsOf(next *description) bool {
	return d.byStamps == next.byStamps && slices.Equal(d.sources, next.sources) &&
		slices.Equal(d.configured, next.configured)
}

// onlyHome reports whether all tables that the statement of v reads are on the home shard and nowhere else, according
// to t. It is always false while results get the keys of release 0.3.0 (d.byStamps).
func (d *description) onlyHome(t *topology.Topology, v *cacheable.Verdict) bool {
	return !d.byStamps && !v.Guarded && !slices.ContainsFunc(v.Tables, func(i int) bool {
		record := t.Table(d.tables[i].own.Table)
		return record != nil && (record.Kind != topology.HomeTable || record.Step != "")
	})
}

// derive computes the fields versions, defaults, schema, catalog and tables of d, from the system catalogs in d.sources
// and t's list of cached tables. usage supplies each table's counters of hits and misses.
func (d *description) derive(t *topology.Topology, usage *tabletoken.Usage) {
	var catalogs []*cacheable.Catalog
	for i, source := range d.sources {
		catalogs = append(catalogs, cacheable.CatalogOf(source.Snapshot))
		version := source.Results.Version
		if d.byStamps {
			version = source.Stamp
		}
		d.versions = append(d.versions, version+d.configured[i])
		d.defaults = append(d.defaults, source.Results.Defaults)
	}
	records := t.Results().Tables
	d.schema = cacheable.NewSchema(catalogs[0], catalogs[1:], each.Map(records, enrolledOf))
	d.catalog = resultcache.Token{Key: tabletoken.Catalog.Key(), Near: t.Token(tabletoken.Catalog).NearReads}
	for i, record := range records {
		d.tables = append(d.tables, tableOf(record, d.schema.Tokens(i), usage))
	}
}

// enrolledOf converts the topology's record of a cached table into the form that package cacheable takes.
func enrolledOf(record enrolment.Table) cacheable.Enrolled {
	e := cacheable.Enrolled{Name: record.Name, Token: string(tabletoken.Of(record.Name)), Keyed: record.Keyed}
	switch record.State {
	case enrolment.On:
	case enrolment.Leaving:
		e.Obstacle = "is being taken out of the cache"
	default:
		e.Paused = true
		e.Obstacle = "is paused, since its writes cost more than its hits saved"
	}
	return e
}

// tableOf builds the table for a record of the topology. usable says which of its tokens readers may use.
func tableOf(record enrolment.Table, usable cacheable.Tokens, usage *tabletoken.Usage) table {
	id := tabletoken.Of(record.Name)
	t := table{
		own:        resultcache.Token{Key: id.Key(), Near: record.NearReads, Table: record.Name},
		bulk:       resultcache.Token{Key: id.Bulk().Key(), Table: record.Name},
		usage:      usage.Of(id),
		ownVersion: usable.OwnVersion,
	}
	columns := usable.Columns.Names()
	for _, name := range columns {
		t.keyed = append(t.keyed, keyedColumn{name, record.Name + "." + name, id.Column(name)})
	}
	switch {
	case !usable.Only:
	case len(columns) == 0:
		t.ownTokenRefusal = "the keyed columns of " + record.Name + " are changing"
	default:
		t.ownTokenRefusal = fmt.Sprintf("%s is written so often that only its reads by %s are cached",
			record.Name, strings.Join(columns, " or "))
	}
	return t
}
