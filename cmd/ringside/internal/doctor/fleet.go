package doctor

import (
	"fmt"
	"sort"
	"strconv"
	"time"

	"ringside/internal/display"
	"ringside/internal/pgpool"
	"ringside/internal/wait"
)

const (
	// fleetCatalogSessions is how many sessions all sidecars together keep on the catalog between calls.
	fleetCatalogSessions = 16
	// pooledClients is how many connections to a pooler one sidecar opens at most, for a shard and for the catalog.
	pooledClients = 4
	// cacheConnections is about what a sidecar with one event loop opens to a cache server, and defaultMaxClients what
	// Redis allows.
	cacheConnections, defaultMaxClients = 8, 10_000
	// pollsPerSpan is how often a poller polls a shard in each view_ttl.
	pollsPerSpan = 2.5

	sqlAsService = "remove postgres: from the sidecars, and serve SQL from a few ringside processes behind a Service"
	fleetGuide   = "see docs/operate/deploy.md#fleets"
)

// fleetBudget returns the least budget with which so many sidecars can be busy at once: each has a slot for its rows
// and polls, unless a pooler serves those, and one for each user of the SQL port.
func fleetBudget(sidecars, users int, pooled bool) int {
	fits := func(budget int) bool {
		slots, forSQL := pgpool.Slots(budget), pgpool.ClientSlots(budget, sidecars, pooled)
		if users == 0 {
			return pooled || slots >= sidecars
		}
		return forSQL >= sidecars*users && (pooled || slots-forSQL >= sidecars)
	}
	budget := max(sidecars*users, 1)
	for !fits(budget) {
		budget++
	}
	return budget
}

// mostBusy returns how many of the sidecars can be busy at once within a budget.
func mostBusy(budget, sidecars, users int, pooled bool) int {
	return sort.Search(sidecars, func(n int) bool { return fleetBudget(n+1, users, pooled) > budget })
}

// judgeFleet says what so many sidecars with this configuration need.
func (f *facts) judgeFleet(all *findings, usable []*database) {
	if f.sidecars == 0 {
		return
	}
	for _, db := range usable {
		if db.shard {
			f.judgeFleetOnShard(all, db)
		}
	}
	connections := f.sidecars * cacheConnections
	level, what := Note, fmt.Sprintf("each cache server gets about %d connections from %s", connections,
		display.Count(f.sidecars, "sidecar"))
	if connections > defaultMaxClients {
		level = Warning
	}
	all.add(level, "fleet_caches", "",
		what+", and one more for each further event loop; its maxclients must allow that")
}

func (f *facts) judgeFleetOnShard(all *findings, db *database) {
	n, users := f.sidecars, 0
	if f.cfg.Postgres != nil {
		users = len(f.cfg.Postgres.Users)
	}
	span := f.cfg.ViewTTL
	if f.follows(db) {
		span = min(span, time.Second)
	}
	fleet, pollers := display.Count(n, "sidecar"), min(n, wait.Pollers)
	all.add(Note, "fleet_upkeep", db.name, fmt.Sprintf("at rest, a shard gets about %.0f small statements a second "+
		"from %s", float64(pollers)*pollsPerSpan/span.Seconds(), fleet))
	clients := n * pooledClients
	if db.catalog {
		clients *= 2
	}
	poolerNeeds := fmt.Sprintf("the pooler's max_client_conn must be at least %d for this database; add up those "+
		"that share a pooler", clients)
	if db.pooled {
		all.add(Note, "fleet_pooler", db.name, poolerNeeds)
	}

	needed, beside := fleetBudget(n, users, db.pooled), shardSessions
	if db.catalog && !db.pooled {
		beside += fleetCatalogSessions
	}
	level, busy := Note, mostBusy(db.budget, n, users, db.pooled)
	if busy < pollers {
		level = Warning
	}
	what := fmt.Sprintf("an idle sidecar needs no connection, and the budget of %d suffices for %d that are busy at "+
		"once. If all of %s are, they take turns unless it is %d", db.budget, busy, fleet, needed)
	free := db.Connections - db.Reserved - db.Others - beside
	noRoom := what + fmt.Sprintf(". For that, raise PostgreSQL's max_connections from %d to %d and run this again, or ",
		db.Connections, db.Connections+needed-free)
	switch {
	case needed <= db.budget:
		all.add(Note, "fleet", db.name, "the budget suffices for "+fleet)
	case needed <= free:
		all.add(level, "fleet", db.name, what).
			cure(f.ask("shard", "set", db.name, "--max-connections", strconv.Itoa(needed)))
	case db.pooled:
		all.add(level, "fleet", db.name, noRoom+sqlAsService+"; "+fleetGuide)
	default:
		what = noRoom + "put PgBouncer in transaction mode before the shards and in catalog.dsn"
		if users > 0 {
			what += ", " + sqlAsService
		}
		all.add(level, "fleet", db.name, what+"; "+fleetGuide).
			file(db.entry, db.at.line("dsn", "PGBOUNCER:6432"), db.at.line("direct_dsn", db.at.addr())).
			remark(poolerNeeds)
	}
}
