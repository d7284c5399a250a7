package engine

import (
	"regexp"
	"strconv"
	"strings"
	"testing"
)

// A floor is the fewest round trips to the shards in which some statements can be right. Unlike a golden file, it is
// not rewritten by -update.
type floor struct {
	name       string
	trips      int
	statements []string // in the notation of testdata/README.md
}

func tpcB(first, second string) []string {
	return []string{
		"begin", `update users set n = n + $1 where id = $2 \prepared 5 ` + first,
		`select n from users where id = $1 \prepared ` + first, `update users set n = n + $1 where id = $2 \prepared 5 ` + second,
		`update orders set n = n + $1 where tenant = $2 \prepared 5 ` + second,
		`insert into items (sku, order_id, tenant) values ('history', $1, $2) \prepared 9000 ` + first, "end",
		"quiet: delete from items where order_id = 9000",
	}
}

var (
	floorsOnAnyCluster = []floor{
		{"a read by shard key", 1, []string{"select * from users where id = 4"}},
		{"a read by primary key", 1, []string{"select * from orders where id = 3"}},
		{"the same as Rails sends it", 1, []string{`select orders.* from orders where id = $1 limit $2 \prepared 3 1`}},
		{"a page", 1, []string{"select * from orders order by id desc limit 10"}},
		{"a count", 1, []string{"select count(*) from orders"}},
		{"an update of a home table", 1, []string{"update notes set n = n + 1 where id = 1"}},
		{"an update by shard key", 1, []string{"update users set n = n + 1 where id = 4"}},
		{"an insert with a drawn id", 1, []string{
			"insert into events (tenant) values (7)", "quiet: delete from events where tenant = 7",
		}},
		{"two such rows of one tenant", 1, []string{
			"insert into events (tenant) values (7), (7)", "quiet: delete from events where tenant = 7",
		}},
		{"TPC-B on one shard", 6, tpcB("4", "5")},
		{"an immutable function", 1, []string{"select twice(n) from notes"}},
		{"a stable function", 1, []string{"select label(n) from users where id = 7"}},
		{"one that reads a view", 1, []string{"select signed(n) from notes where id = 1"}},
		{"a volatile function that only computes", 1, []string{"select plus(n) from users where id = 7"}},
		{"the same in a block", 2, []string{"begin", "select plus(n) from users where id = 7", "commit"}},
		{"a function that may do anything", 2, []string{"/* ringside: key=1 */ call visit(1)"}},
		{"the four SETs of Rails, and a read", 5, []string{
			"set client_min_messages to 'warning'", "set standard_conforming_strings = on", "set intervalstyle = iso_8601",
			"set session timezone to 'UTC'", "select * from notes", "quiet: reset all",
		}},
		{"a read after a client with another time zone", 1, []string{
			"other: set time zone 'Asia/Tokyo'", "other: select * from notes", "select * from notes", "other: reset time zone",
		}},
		{"a read after another client's write", 1, []string{"other: update notes set n = n + 1", "select * from notes"}},
	}
	floorsOnSeveralShards = []floor{
		{"a page by a collated text", 2, []string{"select * from users order by name limit 10"}},
		{"one tenant's orders joined with a home table", 2, []string{
			"select * from orders o join notes n on n.id = o.id where o.tenant = 4",
		}},
		{"the save of an ORM", 2, []string{
			"quiet: insert into events (id, tenant) values (-1, 7)", "update events set kind = 'view' where id = -1",
			"quiet: delete from events where tenant = 7",
		}},
		{"an update that may lock rows on three shards", 7, []string{"update orders set n = n + 1 where id = 3"}},
		{"TPC-B on two shards", 9, tpcB("4", "3")},
	}
	// floorsWithoutConsistentReads has what takes no barrier then.
	floorsWithoutConsistentReads = []floor{
		{"an update that may lock rows on three shards", 4, []string{"update orders set n = n + 1 where id = 3"}},
	}
	floorsOnOneShard = []floor{
		{"a snapshot", 2, []string{"begin isolation level repeatable read read only", "select count(*) from orders", "end"}},
	}
)

var roundTrips = regexp.MustCompile(`round trips: (\d+)`)

func (p *player) checkFloors(t *testing.T, floors []floor) {
	for _, f := range floors {
		played, trips := p.play(t, strings.Join(f.statements, "\n")), 0
		for _, found := range roundTrips.FindAllStringSubmatch(played, -1) {
			n, _ := strconv.Atoi(found[1]) // these are digits
			trips += n
		}
		if trips != f.trips || strings.Contains(played, "ERROR") {
			t.Errorf("%s takes %d round trips, want %d:\n%s", f.name, trips, f.trips, played)
		}
	}
}
