package compat

import (
	"fmt"
	"slices"
	"testing"

	"ringside/internal/rig"
)

// A release routes and moves the rows of a table that a migration through the present build has sharded.
func TestAReleaseServesATableThatAMigrationHasSharded(t *testing.T) {
	rig.Soak(t)
	forEachRelease(t, releases[2:], serveNewTable) // from format 3 on
}

func serveNewTable(t *testing.T, release, present *build) {
	c, old := newCluster(t, release, true)
	s := c.add(t, present)
	c.AwaitMembers()
	query(t, s.DSN(), "create table team (id int primary key)")
	c.change(t, present, s, "table", "shard", "team", "--by", "id")
	query(t, s.DSN(), "insert into team select generate_series(1, 20)")

	// The release has never seen the first table, and knows the second as a home table.
	query(t, s.DSN(), "create table later (id serial primary key, team int not null)")
	query(t, old.DSN(), "select count(*)::text from later")
	query(t, s.DSN(), "create table at_once (id serial primary key, team int not null references team)")
	query(t, s.DSN(), "alter table later add foreign key (team) references team")
	tables := []string{"at_once", "later"}
	for _, table := range tables {
		query(t, old.DSN(), "insert into "+table+" (team) select generate_series(1, 20)")
	}

	stop(t, s)
	c.change(t, release, old, "move", "start", "--vnodes", "0-4095", "--to", "s2")
	for _, table := range tables {
		if got := query(t, old.DSN(), "select count(distinct id)::text from "+table); !slices.Equal(got, []string{"20"}) {
			t.Errorf("%s has %q rows, want 20", table, got)
		}
		for i, dsn := range c.shardDSNs {
			stray := fmt.Sprintf("select team::text from public.%s where not ringside.owns_key(team::text)", table)
			if got := query(t, dsn, stray); len(got) > 0 {
				t.Errorf("shard %d has rows of %s for the teams %q", i, table, got)
			}
		}
	}
	query(t, old.DSN(), "drop table at_once, later")
}
