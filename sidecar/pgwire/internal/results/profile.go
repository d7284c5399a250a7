package results

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/each"
	"ringside/internal/pgcatalog"
	"ringside/internal/schema"
	"ringside/internal/sql/cacheable"
	sqlplan "ringside/internal/sql/plan"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/wire"
)

// maxProfiles bounds the profiles of a snapshot.
const maxProfiles = 1024

var profileStatement = wire.Own(pgcatalog.StampedProfileSQL)

// profileKey names the clients that have the same profile.
type profileKey struct{ user, settings string }

// keyOf leaves out the settings that no cacheable statement can read. It also returns the locals that are left.
func keyOf(client Client, schema *cacheable.Schema, locals []sqlplan.Setting) (profileKey, []sqlplan.Setting) {
	builtIn, custom := client.SplitSettings()
	matters := func(s sqlplan.Setting) bool { return needsServer(schema, s) }
	key := profileKey{client.Role(), builtIn}
	for _, s := range custom {
		if matters(s) {
			key.settings += fmt.Sprintf(" session %q %q", s.Name, s.Value)
		}
	}
	locals = each.Filter(locals, matters)
	for _, s := range locals {
		key.settings += fmt.Sprintf(" local %q %q %t", s.Name, s.Value, s.Set != "")
	}
	return key, locals
}

// profile is what a session says for them. It is immutable.
type profile struct {
	session       cacheable.Session
	readCommitted bool          // by default
	patience      time.Duration // how long a statement may wait for another's execution
	digest        [32]byte      // of all this, the key and the snapshot's versions

	shaping          shapingSettings
	shapingID        [32]byte // a digest of shaping and of digest, which changes when an extension is installed
	statementTimeout string

	shown   []string // what set_config returns for each local setting of the key
	reports bool     // those change a parameter that a server reports; then shown is nil
}

// profiles are those of a snapshot. All event loops share them.
type profiles struct {
	mu    sync.RWMutex
	byKey map[profileKey]*profileEntry
}

// profileEntry has the last profile of one key.
type profileEntry struct {
	last    atomic.Pointer[datedProfile] // its profile is nil before the first
	readers atomic.Int32                 // the clients that are reading the next one
	fault   atomic.Pointer[profileFault] // nil unless the last reading has failed for a lasting cause
}

// profileFault is a server's refusal to give a profile.
type profileFault struct {
	reason  string    // why results are not cached
	retryAt time.Time // until then no client asks again, so that not every statement logs an error on the server
}

// faultPause is the time from a profileFault to the next reading.
const faultPause = time.Second

type datedProfile struct {
	*profile
	schema.Freshness
	serial uint64 // of the description under which it was read
	logins uint64 // likewise, schema.Polled.Logins
	roles  string // schema.Stamps.Roles, as its session has seen it
}

// freshnessUnder is never due while the polls confirm the profile. It has expired if they have told of other roles or
// settings, or if the catalogs have changed since the profile was read. DDL that changes a grant often changes a
// membership too, and the old profile must not meet the new grant in one key:
//
//  1. Direct DDL gives a group a view, and a role that group. The sidecar reads the catalogs.
//  2. The role's result is stored under the view's new version and the profile without the group.
//  3. The role leaves the group before its profile is due. So the profile never changes, and the result stays a hit.
func (p *datedProfile) freshnessUnder(snap *snapshot, now time.Time) schema.Freshness {
	switch {
	case p.profile == nil, p.serial < snap.serial, p.logins < snap.home.Logins:
		return schema.Freshness{}
	case p.roles == snap.home.Roles && snap.home.Valid(now):
		return schema.FreshnessOf(now, now, schema.CheckEvery)
	}
	return p.Freshness
}

func (p *profiles) entry(key profileKey) *profileEntry {
	p.mu.RLock()
	entry := p.byKey[key]
	p.mu.RUnlock()
	if entry != nil {
		return entry
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.byKey == nil || len(p.byKey) >= maxProfiles {
		p.byKey = map[profileKey]*profileEntry{}
	}
	if p.byKey[key] == nil {
		p.byKey[key] = &profileEntry{}
		p.byKey[key].last.Store(&datedProfile{})
	}
	return p.byKey[key]
}

// longestPatience bounds the wait for another reader's execution.
const longestPatience = time.Minute

const noProfile = "its role's settings are being read"

// profileOf returns the profile of a client whose transaction has these settings, or why there is none. It may ask the
// home shard, and then fails as the statement would if that is overloaded.
func (c *Cache) profileOf(client Client, snap *snapshot, locals []sqlplan.Setting) (*profile, string, error) {
	key, locals := keyOf(client, snap.schema, locals)
	entry := snap.profiles.entry(key)
	now := c.deps.Runner.Now()
	freshness := entry.last.Load().freshnessUnder(snap, now)
	leftToOthers := freshness.Valid(now) && entry.readers.Load() > 0
	fault := entry.fault.Load()
	paused := fault != nil && now.Before(fault.retryAt)
	switch {
	case !freshness.Due(now), leftToOthers, paused:
	case c.asking[entry] != nil: // a task can wait only for a client of its own loop
		c.asking[entry].await(client.Task(), now)
	case client.MayAsk():
		if err := c.askProfile(client, snap, key, locals, entry); err != nil {
			return nil, "", err
		}
	}
	if last := entry.last.Load(); last.freshnessUnder(snap, now).Valid(now) {
		return last.profile, "", nil
	}
	if fault = entry.fault.Load(); fault != nil {
		return nil, fault.reason, nil
	}
	return nil, noProfile, nil
}

func (c *Cache) askProfile(
	client Client, snap *snapshot, key profileKey, locals []sqlplan.Setting, entry *profileEntry,
) error {
	now := c.deps.Runner.Now()
	load := &shared{began: now}
	c.asking[entry] = load
	entry.readers.Add(1)
	defer func() {
		entry.readers.Add(-1)
		delete(c.asking, entry)
		load.end()
	}()
	answer, shown, err := client.AskHome(profileStatement, locals)
	pg, rejected := errors.AsType[*pgconn.PgError](err)
	byOwnTimeout := len(locals) > 0 && client.Task().Interrupted() == nil // which the client's SET would not have met
	if rejected && pg.Routine != "" && (pg.Code != sqlerr.Cancelled || byOwnTimeout) {
		c.noteRejection(entry, pg, len(locals) > 0)
		return nil // the server may still take the statement
	} else if sqlerr.IsOutage(err) {
		return nil // the statement may need only other shards
	} else if err != nil {
		return err
	}
	versions := snap.versions
	if c.cfg.ConsistentReads {
		versions = append(slices.Clip(versions), "consistent reads")
	}
	roles, answer := cutLine(answer)
	shaping, answer := cutLine(answer)
	next, err := newProfile(answer, key, versions)
	if err != nil {
		return err
	}
	if next.shaping, err = parseShapingSettings(shaping); err != nil {
		return err
	}
	maps.DeleteFunc(next.shaping, func(name, _ string) bool { return !snap.schema.MayRead(name) })
	next.shapingID = sha256.Sum256(slices.Concat(next.digest[:], shaping))
	next.shown = shown
	next.reports = len(shown) < len(locals)
	if last := entry.last.Load().profile; last != nil && last.equals(next) {
		next = last // by which the verdicts are kept
	} else if last != nil {
		c.deps.Runner.Go(func(ctx context.Context) { _ = c.deps.EndCatalog(ctx) }) // as in checker.after
	}
	entry.fault.Store(nil)
	freshness := schema.FreshnessOf(now, c.deps.Runner.Now(), schema.CheckEvery)
	entry.last.Store(&datedProfile{next, freshness, snap.serial, snap.home.Logins, string(roles)})
	return nil
}

// noteRejection records that the home shard has answered the request for a profile with an error. Under the settings of
// a transaction, that error may be the client's own and may quote its values, so it is only counted.
func (c *Cache) noteRejection(entry *profileEntry, pg *pgconn.PgError, underLocals bool) {
	if !pgcatalog.Recurs(pg) {
		return
	}
	c.deps.Counts.ResultFaults++
	if !underLocals {
		entry.fault.Store(&profileFault{
			reason:  "its role's settings cannot be read: " + pg.Message,
			retryAt: c.deps.Runner.Now().Add(faultPause),
		})
	}
}

// equals reports whether a profile that was read later has the same results. The digest lacks an extension's settings
// that come from the server's configuration.
func (p *profile) equals(next *profile) bool {
	return p.digest == next.digest && p.shaping.firstDifference(next.shaping) == ""
}

func cutLine(text []byte) (line, rest []byte) {
	line, rest, _ = bytes.Cut(text, []byte("\n"))
	return line, rest
}

func newProfile(answer []byte, key profileKey, versions []string) (*profile, error) {
	var said struct {
		Path, Timeouts  []string
		Isolation, Zone string
	}
	if err := json.Unmarshal(answer, &said); err != nil {
		return nil, fmt.Errorf("reading a session's settings: %w", err)
	}
	p := &profile{
		session: cacheable.Session{
			Path: said.Path, UTC: slices.Contains([]string{"UTC", "Etc/UTC", "GMT", "Etc/GMT"}, said.Zone),
		},
		readCommitted: said.Isolation == "read committed" || said.Isolation == "read uncommitted",
		patience:      longestPatience,
		digest:        sha256.Sum256(fmt.Appendf(nil, "%q %q %q %q", key.user, key.settings, versions, answer)),
	}
	if len(said.Timeouts) > 0 {
		p.statementTimeout = said.Timeouts[0]
	}
	for _, timeout := range said.Timeouts {
		if d := durationOf(timeout); d > 0 {
			p.patience = min(p.patience, d/2) // the statement may yet have to run, and get its error
		}
	}
	return p, nil
}

// durationOf reads a time as the server shows it. It returns 0 for none, and for one of a day or more.
func durationOf(setting string) time.Duration {
	if minutes, ok := strings.CutSuffix(setting, "min"); ok {
		setting = minutes + "m"
	}
	d, _ := time.ParseDuration(setting)
	return d
}
