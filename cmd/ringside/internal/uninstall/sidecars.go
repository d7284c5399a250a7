package uninstall

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/cache"
	"ringside/internal/display"
	"ringside/internal/redisinfo"
	"ringside/internal/wait"
	"ringside/shard/origin"
	"ringside/sidecar/topology"
)

// A sidecar is known by its connections, which the servers list. They show one on any host, of any build, and one that
// is paused. They end with its process.

const (
	// leavingTime is how long the connections of a sidecar that has just ended may take to go.
	leavingTime = 2500 * time.Millisecond
	leavingPoll = 100 * time.Millisecond
)

// sessionsSQL lists the sessions of sidecars: those that hold a connection slot ($1), read one of the replication slots
// $2, or have a sidecar's name. A pooler keeps the name on its idle sessions, so it counts for less than leavingTime.
const sessionsSQL = `select array(select a.pid::text from pg_stat_activity a where a.datname = current_database() and (
	a.pid in (select pid from pg_locks where locktype = 'advisory' and classid = $1::int::oid and objsubid = 2)
	or a.pid in (select active_pid from pg_replication_slots where slot_name::text = any ($2::text[]))
	or a.application_name ~ '^ringside( (catalog|changes|tables|mover.*))?$'
		and a.state_change > clock_timestamp() - interval '2 s') order by a.pid)`

// sightings says where sidecars are connected.
func (s *survey) sightings(ctx context.Context) ([]string, error) {
	var seen []string
	for _, c := range s.caches {
		if c.foreign != "" || c.unlisted {
			continue
		}
		list, err := c.client.ClientList(ctx).Result()
		if err != nil {
			return nil, fmt.Errorf("%v: %w", c, err)
		}
		if from := sidecarHosts(list, s.identity()); len(from) > 0 {
			seen = append(seen, fmt.Sprintf("cache server %s from %s", c.name, some(from)))
		}
	}
	for _, db := range s.databases {
		if db.asShard.foreign || db.asCatalog.foreign { // the sessions may be the other cluster's
			continue
		}
		var pids []string
		err := db.read(ctx, func(tx pgx.Tx) error {
			return tx.QueryRow(ctx, sessionsSQL, origin.LockSeat, s.slotNames(db)).Scan(&pids)
		})
		if err != nil {
			return nil, fmt.Errorf("%v: %w", db, err)
		}
		if len(pids) > 0 {
			seen = append(seen, fmt.Sprintf("%v as process %s", db, some(pids)))
		}
	}
	return seen, nil
}

func (s *survey) refuseWhileSidecarsRun(ctx context.Context) {
	seen, err := s.sightings(ctx)
	for start := time.Now(); len(seen) > 0 && time.Since(start) < leavingTime && wait.Sleep(ctx, leavingPoll) == nil; {
		seen, err = s.sightings(ctx)
	}
	listing := func(c *cacheServer) bool { return !c.unlisted }
	switch {
	case err != nil:
		s.plan.refuse("it is not known whether sidecars run (%v): run the command again", err)
	case len(seen) > 0:
		s.plan.refuse("sidecars are running, connected to %s: stop all of them. If a sidecar's host is gone, end its "+
			"connections by CLIENT KILL and pg_terminate_backend", strings.Join(seen, "; "))
	case s.catalog == nil && len(s.caches) > 0 && !slices.ContainsFunc(s.caches, listing):
		s.plan.refuse("no cache server allows CLIENT LIST, so it is not known whether sidecars run: allow it " +
			"(+client|list), or stop them and run DEL rs:ring rs:ready on each server")
	}
}

func (s *survey) checkNoSidecar(ctx context.Context) error {
	seen, err := s.sightings(ctx)
	if err != nil {
		return errors.New(display.OneLine(err.Error()))
	}
	if len(seen) > 0 {
		return fmt.Errorf("a sidecar has started, and is connected to %s: stop it", strings.Join(seen, "; "))
	}
	return nil
}

// sidecarHosts returns the hosts from which sidecars are connected, but for those of another cluster that only watch
// the server. Pure.
func sidecarHosts(clientList string, cluster topology.Identity) []string {
	var hosts []string
	for _, c := range redisinfo.Clients(clientList) {
		_, calls := topology.ParseCaller(c.Name)
		if w, watches := cache.ParseWatcher(c.Name); !calls && (!watches || !w.Uses && otherID(w.Cluster, cluster)) {
			continue
		}
		host, _, err := net.SplitHostPort(c.Addr)
		if err != nil {
			host = c.Addr
		}
		hosts = append(hosts, host)
	}
	slices.Sort(hosts)
	return slices.Compact(hosts)
}

// otherID reports whether a watcher has named the id of another cluster.
func otherID(id string, cluster topology.Identity) bool {
	return id != "" && id != cache.NoID && cluster.Format != 0 && id != cluster.ID
}
