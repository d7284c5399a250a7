package origin

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/pgcatalog"
	"ringside/internal/pgpool"
	"ringside/internal/wait"
	"ringside/shard"
)

// Every server computes with the defaults that a role has on the home shard (promise P10). This file keeps those
// defaults for the role of the DSN and the users of the SQL port, and has the sessions replaced when they change.
// inherit.go says which sessions get them, and defaultscopy.go keeps them for an outage of the home shard.
//
// One goroutine works in rounds. A round asks the home shard with one query whether anything may have changed, and only
// then logs in as each role. Rounds follow the stamps of the polls. Without those they follow the use of the defaults.

const (
	// defaultsLife is how long the defaults are used after a round or a poll has confirmed them. While they are in use,
	// the next round comes after half of it.
	defaultsLife = 10 * time.Second
	// defaultsWait is how long a session waits for a round in place of using older defaults.
	defaultsWait = time.Second
	// longestRetry is the longest pause after a round that has left something undone.
	longestRetry = 30 * time.Second
)

// homeDefaults is the keeper of those defaults. Its methods other than run and what that calls are safe for concurrent
// use.
type homeDefaults struct {
	fleet *Fleet

	byRole      atomic.Pointer[map[string]roleDefaults] // never nil; the map is immutable
	confirmedAt atomic.Pointer[time.Time]               // never nil
	used        atomic.Bool                             // since the last round began
	suspected   atomic.Bool                             // see pgpool.HomeDefaults.Suspect

	wake      wait.Trigger
	mu        sync.Mutex
	nextRound chan struct{} // closed at the end of the round that begins next; nil if nobody waits for it

	// These belong to run.
	stamp    defaultsStamp // before the last round
	blank    pgcatalog.Defaults
	version  string // of the last sources
	reloaded int64  // the highest value of pgcatalog.ReloadedSQL under this version
	serial   int    // rises when the values may have changed
	failures int    // rounds in a row that have left something undone
	retryAt  time.Time
	copies   map[*pool]map[string]*pgcatalog.Defaults // what each shard's copy was last given
}

// roleDefaults is what is known of one role.
type roleDefaults struct {
	defaults *pgcatalog.Defaults // nil if they have never been read
	serial   int                 // of the keeper when they were; 0 for those of a copy
	err      error               // of the last attempt to read them
}

// defaultsStamp changes with all that a round depends on, as far as the sidecar knows without asking.
type defaultsStamp struct {
	home     *pool
	catalogs string
	logins   uint64
	pools    *map[string]*pool
	users    [sha256.Size]byte // of their names and passwords
}

func newHomeDefaults(f *Fleet) *homeDefaults {
	h := &homeDefaults{fleet: f, wake: wait.NewTrigger()}
	h.byRole.Store(&map[string]roleDefaults{})
	h.confirmedAt.Store(&time.Time{})
	return h
}

// of returns the defaults of a role. It waits for a round if they are unknown, and for a while if they are old.
func (h *homeDefaults) of(ctx context.Context, role string) (*pgcatalog.Defaults, error) {
	if !h.used.Load() { // a store at each call would make the callers contend
		h.used.Store(true)
	}
	known := h.last(role)
	if known != nil && time.Since(*h.confirmedAt.Load()) < defaultsLife {
		return known, nil
	}
	if known != nil {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, defaultsWait)
		defer cancel()
	}
	late := h.await(ctx)
	switch entry := (*h.byRole.Load())[role]; {
	case entry.defaults != nil:
		return entry.defaults, nil
	case late == nil && entry.err != nil:
		return nil, entry.err
	}
	return nil, &shard.DownError{Shard: h.fleet.cfg.Home(), Err: errNoDefaults}
}

var errNoDefaults = errors.New("it has not told the default settings of the role, which every shard needs")

func (h *homeDefaults) last(role string) *pgcatalog.Defaults {
	return (*h.byRole.Load())[role].defaults
}

// await returns nil once a round that began after the call has ended.
func (h *homeDefaults) await(ctx context.Context) error {
	h.mu.Lock()
	if h.nextRound == nil {
		h.nextRound = make(chan struct{})
	}
	ended := h.nextRound
	h.mu.Unlock()
	h.wake.Wake()
	select {
	case <-ended:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// RenewDefaults returns once new sessions get the defaults that roles had on the home shard at the call, or once ctx or
// the attempt to read those has ended.
func (f *Fleet) RenewDefaults(ctx context.Context) {
	if f.hasSeveralServers() {
		_ = f.defaults.await(ctx) // the round goes on without its caller
	}
}

// run does the rounds until ctx ends.
func (h *homeDefaults) run(ctx context.Context) {
	ticker := wait.NewTicker(h.fleet.cfg.ViewTTL / 4)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-h.wake:
		case <-ticker.C:
		}
		h.mu.Lock()
		ended := h.nextRound
		h.nextRound = nil
		h.mu.Unlock()
		h.step(ctx, ended)
	}
}

// step does a round if one is due, or if somebody waits for ended, which it then closes. ended may be nil.
func (h *homeDefaults) step(ctx context.Context, ended chan struct{}) {
	home := h.home()
	works := home != nil && (ended != nil || h.isDue(home))
	complete := works && h.round(ctx, home)
	if ended != nil {
		close(ended)
	}
	if works {
		h.scheduleRetry(h.storeCopies(ctx, home) && complete)
	}
}

// home returns the pool of the home shard, or nil if no session needs its defaults.
func (h *homeDefaults) home() *pool {
	if !h.fleet.hasSeveralServers() {
		return nil
	}
	return (*h.fleet.current.Load())[h.fleet.cfg.Home()]
}

func (h *homeDefaults) logins() []pgpool.Login {
	return slices.Concat([]pgpool.Login{{User: pgpool.OwnRole}}, h.fleet.cfg.SQLUsers())
}

func (h *homeDefaults) stampOf(home *pool, logins []pgpool.Login) defaultsStamp {
	polled := home.watcher.Polled(home.name)
	return defaultsStamp{home, polled.Whole, polled.Logins, h.fleet.current.Load(), sha256.Sum256(fmt.Append(nil, logins))}
}

// isDue decides whether to do a round that nobody waits for. If the polls show that none is needed, it notes that.
func (h *homeDefaults) isDue(home *pool) bool {
	now := time.Now()
	changed := h.stampOf(home, h.logins()) != h.stamp || h.suspected.Load() || h.failures > 0 && now.After(h.retryAt)
	switch polled := home.watcher.Polled(home.name).Valid(now); {
	case changed:
		// A sidecar that follows the polls of others, and has no session, leaves the round to its next request.
		return h.used.Load() || slices.ContainsFunc(h.fleet.all(), func(p *pool) bool { return p.sessions.Held() > 0 })
	case polled:
		h.confirmedAt.Store(&now)
		return false
	}
	return h.used.Load() && now.Sub(*h.confirmedAt.Load()) >= defaultsLife/2
}

func (h *homeDefaults) scheduleRetry(complete bool) {
	if h.failures++; complete {
		h.failures = 0
		return
	}
	h.retryAt = time.Now().Add(wait.BackoffAfter(h.failures, firstPause, longestRetry))
}

// round reads the defaults that may have changed, and reports whether it has got all that can be had. A role that the
// home shard refuses has none.
func (h *homeDefaults) round(ctx context.Context, home *pool) (complete bool) {
	ctx, cancel := context.WithTimeout(ctx, h.fleet.cfg.AdminTimeout)
	defer cancel()
	logins := h.logins()
	h.stamp = h.stampOf(home, logins)
	h.used.Store(false)
	unreachable := h.readSources(ctx, home)
	last, next := *h.byRole.Load(), map[string]roleDefaults{}
	complete = unreachable == nil
	for _, login := range logins {
		entry := last[login.User]
		entry.err = unreachable
		if unreachable == nil && entry.serial != h.serial {
			entry = h.readRole(ctx, home, login, entry)
			complete = complete && (entry.err == nil || pgpool.IsLoginRefusal(entry.err))
		}
		next[login.User] = entry
	}
	if !complete {
		h.fillFromCopy(context.WithoutCancel(ctx), home, next)
	}
	h.publish(home, last, next)
	return complete
}

// readSources asks the home shard which settings count, and raises h.serial if their values may have changed.
func (h *homeDefaults) readSources(ctx context.Context, home *pool) error {
	var text []byte
	var reloaded int64
	err := cmp.Or(home.sessions.Refusal(), ctx.Err())
	if err == nil {
		err = home.runAdmin(ctx, func(ctx context.Context, conn *pgx.Conn) error {
			err := conn.QueryRow(ctx, pgcatalog.ReloadedSQL).Scan(&reloaded)
			if pgpool.IsWithheld(err) { // only the logins can tell of a reload then
				h.suspected.Store(true)
				return nil
			}
			return err
		})
	}
	if err == nil {
		err = home.readRow(ctx, pgcatalog.DefaultSourcesSQL, &text)
	}
	var sources pgcatalog.DefaultSources
	if err = cmp.Or(err, json.Unmarshal(text, &sources)); err != nil {
		return err
	}
	blank, version := sources.Blank(), home.name+" "+sources.Version
	if h.suspected.Swap(false) || version != h.version || reloaded > h.reloaded || !blank.Equal(&h.blank) {
		h.serial++
		if version != h.version {
			h.reloaded = 0
		}
		h.blank, h.version, h.reloaded = blank, version, max(h.reloaded, reloaded)
	}
	return nil
}

// readRole returns entry with the role's present defaults, or with the reason why they cannot be read.
func (h *homeDefaults) readRole(ctx context.Context, home *pool, login pgpool.Login, entry roleDefaults) roleDefaults {
	var read *pgcatalog.Defaults
	entry.err = home.sessions.Visit(ctx, *home.directDSN.Load(), login, func(conn *pgconn.PgConn) (err error) {
		read, err = pgpool.ReadDefaults(ctx, conn, h.blank)
		return err
	})
	if entry.err != nil {
		return entry
	}
	if entry.serial = h.serial; !read.Equal(entry.defaults) { // sessions tell by the pointer whether theirs are current
		entry.defaults = read
	}
	return entry
}

// publish puts the result of a round in force, and has the sessions replaced whose defaults it has changed.
func (h *homeDefaults) publish(home *pool, last, next map[string]roleDefaults) {
	h.byRole.Store(&next)
	h.confirmedAt.Store(new(time.Now()))
	var own, clients bool
	for role, entry := range next {
		if was := last[role].defaults; was != nil && entry.defaults != was {
			own, clients = own || role == pgpool.OwnRole, clients || role != pgpool.OwnRole
		}
	}
	for _, p := range h.fleet.servers() {
		if own {
			p.sessions.Reset()
		}
		if clients && p.clientsInherit() {
			p.sessions.Clients().OutdateDefaults()
		}
	}
	if clients {
		home.watcher.NoteLogins(home.name) // cached results have keys by the settings that the old sessions had
	}
}
