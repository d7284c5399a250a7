package compat

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"

	"ringside/internal/rig"
)

// probesOfOutage is how long the cache servers stay away: 8 s, in probes of a sidecar, of which it makes five a second.
const probesOfOutage = 40

// Guards P3 in a rolling upgrade, at default limits: all cache servers are killed, and return with the rows that they
// had before. Meanwhile any request may fail, but the release accepts every topology and no read is stale.
func TestBothBuildsOutlastTheLossOfAllCacheServers(t *testing.T) {
	rig.Soak(t)
	forEachRelease(t, releases, testOutage)
}

func testOutage(t *testing.T, release, present *build) {
	// The present build has the majority of the votes and the first name, so it decides and commits.
	c, current := newCluster(t, release, true)
	stop(t, current)
	other, old := c.Add(), c.Add()
	current.Extra, other.Extra, old.Extra = "", "", ""
	c.start(t, present, current, other)
	c.start(t, release, old)
	settle(t, c.Sidecars...)
	if c.format >= 2 { // ringside empties a disposable server that returns, but leaves the old data on this one
		c.change(t, release, old, "cache", "set", "c1", "--plain-keys", "keep")
	}
	c.recordTopologies(t)
	users := watchUsers(old, current)
	cacheRows(t, loadedRows(), old)

	c.saveAndKillCaches(t)
	probes := func() float64 { return current.Metric("ringside_cache_probe_seconds_count", `server="c1"`) }
	end := probes() + probesOfOutage
	rig.Eventually(t, func() error {
		last := probes() >= end
		_, _ = users.write(t), users.read(t) // requests may fail
		if !last || users.changed() == 0 {
			return errors.New("the outage is too short so far, or no write has outdated the snapshots")
		}
		return nil
	})
	t.Logf("%d of %d rows have certainly changed in the outage", users.changed(), len(users.rows))

	for _, server := range c.Caches {
		if err := server.Restart(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	// Nothing is written until the cache is in use again, since a write would remove the old copy of its row.
	for _, s := range []*rig.Sidecar{old, current} {
		hits := s.Metric("ringside_row_hits_total")
		rig.Eventually(t, func() error {
			err := users.read(t)
			p := progressOf(t, s)
			if p.Changing || p.ring() != "c1=active c2=active" || s.Metric("ringside_row_hits_total") == hits {
				return fmt.Errorf("%s does not use the cache yet: %+v", s.Name, p)
			}
			return err
		})
	}
	settle(t, c.Sidecars...)
	rig.Must(t, users.read(t))
	verifyCache(t, old)
	rig.Must(t, errors.Join(users.write(t), users.read(t)))
	plain := plainKeys("after", "outage", 4)
	plain.write(t, old)
	plain.check(t, current)
	c.wantTopologiesAccepted(t, release)
}

// saveAndKillCaches leaves a snapshot that each server loads at its next start.
func (c *cluster) saveAndKillCaches(t *testing.T) {
	t.Helper()
	for _, server := range c.Caches {
		rig.DialRedis(t, server.Addr(), 0).Want("OK", "SAVE")
	}
	for _, server := range c.Caches {
		if err := server.Kill(); err != nil {
			t.Fatal(err)
		}
	}
}

// A port is the Redis port or the SQL endpoint of a sidecar.
type port struct {
	sidecar *rig.Sidecar
	sql     bool
}

// ask sends the command or the statement, whichever the port speaks, once. An error reply is an error.
func (p port) ask(ctx context.Context, command, statement string) (string, error) {
	if p.sql {
		texts, err := tryQuery(ctx, p.sidecar.DSN(), statement)
		return strings.Join(texts, " "), err
	}
	reply := send(p.sidecar.RedisClient, command)
	if isError(reply) {
		return "", fmt.Errorf("%s through %s: %s", command, p.sidecar.Name, reply)
	}
	return reply, nil
}

// watchedUsers are loaded users, each of which is written through one port and read through all.
type watchedUsers struct {
	ports []port
	rows  []*watchedUser
	round int
}

type watchedUser struct {
	id      int
	writer  port
	allowed []string // the last acknowledged name, and those of later writes, which may have committed despite an error
}

func watchUsers(sidecars ...*rig.Sidecar) *watchedUsers {
	w := &watchedUsers{}
	for _, s := range sidecars {
		w.ports = append(w.ports, port{sidecar: s})
		if s.Endpoint != nil {
			w.ports = append(w.ports, port{sidecar: s, sql: true})
		}
	}
	for i, writer := range slices.Repeat(w.ports, 4) {
		w.rows = append(w.rows, &watchedUser{i + 1, writer, []string{fmt.Sprint("user ", i+1)}})
	}
	return w
}

// each works on all rows at once, since a request may wait for seconds.
func (w *watchedUsers) each(work func(*watchedUser) error) error {
	errs := make([]error, len(w.rows))
	var working sync.WaitGroup
	for i, u := range w.rows {
		working.Go(func() { errs[i] = work(u) })
	}
	working.Wait()
	return errors.Join(errs...)
}

// write gives each user a new name, and returns the errors of the writes that failed.
func (w *watchedUsers) write(t *testing.T) error {
	w.round++
	name := fmt.Sprint("round", w.round)
	return w.each(func(u *watchedUser) error {
		_, err := u.writer.ask(t.Context(), fmt.Sprintf("HSET user:%d name %s", u.id, name),
			fmt.Sprintf("update users set name = '%s' where id = %d", name, u.id))
		if err == nil {
			u.allowed = nil
		}
		u.allowed = append(u.allowed, name)
		return err
	})
}

// read ends the test if a reply is stale, and returns the errors of the reads that failed.
func (w *watchedUsers) read(t *testing.T) error {
	err := w.each(func(u *watchedUser) (failed error) {
		for _, p := range w.ports {
			got, err := p.ask(t.Context(), fmt.Sprintf("HGET user:%d name", u.id),
				fmt.Sprintf("select name from users where id = %d", u.id))
			if err == nil && !slices.Contains(u.allowed, got) {
				t.Errorf("%s (SQL: %v) has %q for user %d, want one of %q", p.sidecar.Name, p.sql, got, u.id, u.allowed)
			}
			failed = errors.Join(failed, err)
		}
		return failed
	})
	if t.Failed() {
		t.FailNow()
	}
	return err
}

// changed counts the users with an acknowledged write.
func (w *watchedUsers) changed() (n int) {
	for _, u := range w.rows {
		if strings.HasPrefix(u.allowed[0], "round") {
			n++
		}
	}
	return n
}
