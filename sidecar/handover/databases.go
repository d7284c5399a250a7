package handover

import (
	"context"
	"slices"

	"github.com/redis/go-redis/v9"

	"ringside/cache"
	"ringside/internal/each"
	"ringside/internal/redisinfo"
	"ringside/ring"
	"ringside/sidecar/topology"
)

// This file has what a hand-over and an admission need to know of whole databases.

// databasesOf lists the databases from which a hand-over takes keys.
func databasesOf(t *topology.Topology, h topology.Handover) []int {
	if _, newOwners := t.Ledger(h); len(newOwners) > 0 {
		return append([]int{0}, t.MovingDatabases(h)...)
	}
	return t.MovingDatabases(h)
}

// getsWhole reports whether a new owner gets keys of a database that is whole before the hand-over or after it.
func getsWhole(t *topology.Topology, h topology.Handover, server string) bool {
	if slices.ContainsFunc(t.MovingDatabases(h), func(db int) bool { return serverOf(t, db) == server }) {
		return true
	}
	return t.DatabaseOf(0) != ring.None || slices.Contains(t.DatabasesOn(h.From), 0)
}

// requireEmpty fails with a *StopError if the database that is to take a whole one has a key. It would become the
// application's, and could not be told from the application's keys afterwards (P9).
func requireEmpty(ctx context.Context, client *redis.Client, at place) error {
	// Unlike DBSIZE, SCAN does not count keys that have expired.
	return databaseError(at, cache.EachPage(ctx, client, "", func(names []string) (bool, error) {
		if len(names) > 0 {
			return false, occupied(at, "keys, such as "+quoted(names[0]))
		}
		return true, nil
	}))
}

func occupied(at place, by string) error {
	return stop("%s cannot take database %d: its own database %[2]d holds %s, and ringside deletes none of them. "+
		"They may be the only copy. Choose another server, or save them and then empty that database with redis-cli",
		at.server, at.db, by)
}

// databaseError is serverError for the first command in a database, before which the client sends SELECT.
func databaseError(at place, err error) error {
	switch {
	case at.db > 0 && redis.HasErrorPrefix(err, "DB index is out of range"):
		return stop("%s has no database %d: raise its setting `databases`, or choose another server", at.server, at.db)
	case at.db > 0 && cache.IsMissing(err):
		return stop("%s refuses a command that the move of database %d needs "+
			"(allow it in the ACL, or do not rename it): %v", at.server, at.db, err)
	}
	return serverError(at.server, err)
}

// countWhole returns how many keys a server has in the databases other than 0 that the topology places on it.
func countWhole(ctx context.Context, conn *redis.Conn, t *topology.Topology, server string) (keys int64, err error) {
	numbers := slices.DeleteFunc(t.DatabasesOn(server), func(db int) bool { return db == 0 })
	if len(numbers) == 0 {
		return 0, nil
	}
	info, err := conn.Info(ctx, "keyspace").Result()
	if err != nil {
		return 0, err
	}
	all, err := redisinfo.Databases(info)
	return each.Sum(numbers, func(db int) int64 { return all[db].Keys }), err
}
