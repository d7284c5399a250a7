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

// scope says which shards a statement's result depends on. Each has snapshots of its own, so that a shard that is down
// does not keep the results of home tables from being served (promise P11).
type scope uint8

const (
	homeShard scope = iota
	allShards
	scopes
)

// shardsOf returns the names of the scope's shards, the home shard first.
func (s scope) shardsOf(t *topology.Topology) []string {
	names := []string{t.Home()}
	for _, sh := range t.Shards {
		if s == allShards && sh.Name != t.Home() {
			names = append(names, sh.Name)
		}
	}
	return names
}

// description is the part of a snapshot that lasts for as long as the catalogs and the enrolment do.
type description struct {
	scope      scope
	serial     uint64             // is higher in each later description of the scope
	format     int                // of the cluster
	since      uint64             // topology.Results.Since
	shards     []string           // of the scope
	sources    []*schema.Snapshot // by shard
	configured []string           // likewise; see configuration.version
	versions   []string           // likewise; pgcatalog.ResultFacts.Version and configured
	defaults   []string           // likewise; see pgcatalog.ResultFacts
	schema     *cacheable.Schema
	// byStamps gives results the keys that 0360664 does, which any change of the catalogs replaces. Both builds then
	// share their entries during an upgrade.
	byStamps bool

	catalog resultcache.Token
	tables  []table // in the order of the topology's records
}

// table is an enrolled table.
type table struct {
	own, bulk  resultcache.Token
	ownVersion int64         // see cacheable.Tokens
	keyed      []keyedColumn // that readers may use, the best first
	notWide    string        // why they may not use own; empty: they may
	usage      *tabletoken.Counter
}

type keyedColumn struct {
	name, qualified string
	id              tabletoken.Column
}

// describes reports whether d is of the enrolment and the shards of t.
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

// hasInputsOf reports whether derive would give next what d has, under the same topology.
func (d *description) hasInputsOf(next *description) bool {
	return d.byStamps == next.byStamps && slices.Equal(d.sources, next.sources) &&
		slices.Equal(d.configured, next.configured)
}

// onlyHome reports whether t has all tables of a statement on the home shard and nowhere else.
func (d *description) onlyHome(t *topology.Topology, v *cacheable.Verdict) bool {
	return !d.byStamps && !v.Guarded && !slices.ContainsFunc(v.Tables, func(i int) bool {
		record := t.Table(d.tables[i].own.Table)
		return record != nil && (record.Kind != topology.HomeTable || record.Step != "")
	})
}

// derive completes d from its sources and t's records.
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
		t.notWide = "the keyed columns of " + record.Name + " are changing"
	default:
		t.notWide = fmt.Sprintf("%s is written so often that only its reads by %s are cached",
			record.Name, strings.Join(columns, " or "))
	}
	return t
}
