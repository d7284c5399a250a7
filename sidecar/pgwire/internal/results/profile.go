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

// maxProfiles is the most profiles that a snapshot keeps. All are dropped when one more is needed.
const maxProfiles = 1024

// profileStatement asks a session for three lines: the stamp of the roles, its shaping settings, and its profile.
var profileStatement = wire.Own(pgcatalog.StampedProfileSQL)

// profileKey identifies the clients that have the same profile.
type profileKey struct {
	// user is the PostgreSQL role that a client has logged in as.
	user string
	// settings encodes the names and values of a client's session settings and transaction-local settings, leaving out
	// those that cannot affect a cacheable statement.
	settings string
}

// keyOf returns the key of the client's profile under locals. The key leaves out the settings that no cacheable
// statement can read. keyOf also returns the locals that the key includes.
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

// profile is what a session on the home shard reports for the role and the settings of one profileKey. It is immutable.
type profile struct {
	// session holds the search path, and whether the time zone is UTC. The meaning of a statement depends on both.
	session cacheable.Session
	// readCommitted is true if the default isolation level is READ COMMITTED, or the equivalent READ UNCOMMITTED.
	readCommitted bool
	// maxLeaseWait is how long a statement that has missed may wait for another reader to compute the same result.
	maxLeaseWait time.Duration
	// digest is a hash of the role, the client's settings, the session's report of their effect, and the versions of
	// the shards' system catalogs. It goes into each result's key.
	digest [32]byte

	// shaping holds the session's values of the settings that may change the answer of a cacheable statement.
	shaping shapingSettings
	// shapingID is a hash of the session's settings that may change a query's answer, and of the field digest, which
	// covers the role and the versions of the system catalogs. A standby's session is compared with the client's
	// settings only once for each value of it.
	shapingID [32]byte
	// statementTimeout is the session's statement_timeout, as the server shows it.
	statementTimeout string

	// shown holds what set_config has returned for each transaction-local setting that the session was given before it
	// reported these effective settings. It is given only those that may change an answer or may be refused.
	shown []string
	// changesReported is true if the client's transaction-local settings change a parameter, such as TimeZone, that a
	// server reports to its client in a ParameterStatus message. The field shown is then nil.
	changesReported bool
}

// profiles holds the profiles that belong to a snapshot. All event loops share them.
type profiles struct {
	// mu guards byKey.
	mu sync.RWMutex
	// byKey maps each combination of role and settings that clients have used to the entry with its profile: the
	// effective settings, as the home shard reports them.
	byKey map[profileKey]*profileEntry
}

// profileEntry holds the latest profile of one key, and the state of reading the next.
type profileEntry struct {
	// last is the most recently read profile: the effective settings of one role, as the home shard has reported them.
	// It is never nil, but its profile field is nil before the first reading.
	last atomic.Pointer[datedProfile]
	// readers counts the clients, on all event loops, that are asking the home shard for this entry's profile, the
	// effective settings of one role.
	readers atomic.Int32
	// fault is set when a query for the role's effective settings fails for a lasting cause, unless it ran under
	// transaction-local settings. It stays set until such a query succeeds.
	fault atomic.Pointer[profileFault]
}

// profileFault is a server's refusal to give a profile.
type profileFault struct {
	// reason tells the user that a statement skips the cache because its role's settings cannot be read, and quotes the
	// server's error.
	reason string
	// retryAt is the time before which no client asks for the role's effective settings again, so that not every
	// statement logs an error on the server.
	retryAt time.Time
}

// faultPause is how long after a profileFault the profile is read again.
const faultPause = time.Second

// datedProfile is a profile with the facts that tell whether it is still current.
type datedProfile struct {
	// profile holds a role's effective settings, as the home shard has reported them. It is nil before the first
	// reading.
	*profile
	// Freshness says when the role's settings are due to be read again and when they expire, unless the sidecar's
	// periodic queries show that nothing has changed.
	schema.Freshness
	// serial is the sequence number (description.serial) of the version of the system catalogs under which the profile
	// was read. The profile expires when there is a later version.
	serial uint64
	// logins is how many changes that may give a session other roles or settings the sidecar had seen on the home shard
	// when these effective settings were read. They expire when that count (schema.Polled.Logins) rises.
	logins uint64
	// roles is a text that changes when the server's roles do (schema.Stamps.Roles), as seen by the session that
	// reported the profile.
	roles string
}

// freshnessUnder returns when the profile, a role's effective settings, is due to be read again and when it expires, if
// used with snap, a copy of the system catalogs. It is never due while the sidecar's periodic queries of the home shard
// confirm it. It has expired if they have reported other roles or settings, or if the system catalogs have changed
// since it was read. DDL that changes a grant often changes a role membership too, so a cache key made from the old
// profile and the new catalogs could keep a result readable after the right to it is gone:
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

// entry returns the entry that holds the effective settings for key, a role with its settings, and creates an empty one
// if there is none. If the map is full, it first drops all other entries.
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

// longestLeaseWait is the longest that any statement waits for another reader to compute the same result.
const longestLeaseWait = time.Minute

// noProfile is the reason for a bypass while the client has no valid profile.
const noProfile = "its role's settings are being read"

// profileOf returns the client's profile: its effective settings, given the transaction-local settings in locals. If no
// valid one is known, it returns nil and the reason why the statement must skip the cache. It may wait up to shareWait
// for another client's request. Or, if the client holds no session, it may ask the home shard, and then fails as the
// statement would if that shard is overloaded.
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
	case c.profileLoads[entry] != nil: // A task can wait only for a client of its own loop.
		c.profileLoads[entry].await(client.Task(), now)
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

// askProfile reads the profile for key, the effective settings such as the search path, from the home shard, in a
// session with the client's role and settings, and stores it in entry. If the server rejects the request or is down,
// askProfile stores no profile and returns nil, so that the statement can still run. If the profile differs from the
// entry's earlier one, askProfile also has all cached results invalidated, in the background.
func (c *Cache) askProfile(
	client Client, snap *snapshot, key profileKey, locals []sqlplan.Setting, entry *profileEntry,
) error {
	now := c.deps.Runner.Now()
	load := &sharedLoad{began: now}
	c.profileLoads[entry] = load
	entry.readers.Add(1)
	defer func() {
		entry.readers.Add(-1)
		delete(c.profileLoads, entry)
		load.end()
	}()
	answer, shown, err := client.AskHome(profileStatement, locals)
	pg, rejected := errors.AsType[*pgconn.PgError](err)
	// A timeout among the locals may have cancelled the request. The client's own SET would not have met that timeout.
	byOwnTimeout := len(locals) > 0 && client.Task().Interrupted() == nil
	if rejected && pg.Routine != "" && (pg.Code != sqlerr.Cancelled || byOwnTimeout) {
		c.noteRejection(entry, pg, len(locals) > 0)
		return nil // The server may still accept the client's statement.
	} else if sqlerr.IsOutage(err) {
		return nil // The client's statement may need only other shards.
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
	next.changesReported = len(shown) < len(locals)
	if last := entry.last.Load().profile; last != nil && last.equals(next) {
		next = last // Keep the same pointer, since Read.Premises compares profiles by their addresses.
	} else if last != nil {
		// The results of the old profile must not return if the change is undone. checker.check does the same.
		c.deps.Runner.Go(func(ctx context.Context) { _ = c.deps.EndCatalog(ctx) })
	}
	entry.fault.Store(nil)
	freshness := schema.FreshnessOf(now, c.deps.Runner.Now(), schema.CheckEvery)
	entry.last.Store(&datedProfile{next, freshness, snap.serial, snap.home.Logins, string(roles)})
	return nil
}

// noteRejection handles pg, the home shard's error for the query of a role's effective settings. It ignores a transient
// error. It counts any other as a fault and stores it in entry, so that the query is not repeated for faultPause. If
// underLocals is true, the query ran under transaction-local settings, and the error is counted but not stored, since
// it may be the client's own and may quote its values.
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

// equals reports whether next, a later reading of a role's effective settings, gives the same query results as p. It
// compares the values in shaping too, because the digest lacks an extension's settings that come from the server's
// configuration.
func (p *profile) equals(next *profile) bool {
	return p.digest == next.digest && p.shaping.firstDifference(next.shaping) == ""
}

// cutLine splits text at its first newline.
func cutLine(text []byte) (line, rest []byte) {
	line, rest, _ = bytes.Cut(text, []byte("\n"))
	return line, rest
}

// newProfile decodes a session's report, which is JSON. The profile's digest also covers key and versions.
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
		maxLeaseWait:  longestLeaseWait,
		digest:        sha256.Sum256(fmt.Appendf(nil, "%q %q %q %q", key.user, key.settings, versions, answer)),
	}
	if len(said.Timeouts) > 0 {
		p.statementTimeout = said.Timeouts[0]
	}
	for _, timeout := range said.Timeouts {
		if d := durationOf(timeout); d > 0 {
			p.maxLeaseWait = min(p.maxLeaseWait, d/2) // Leave time for the statement to run after all, and to get its error.
		}
	}
	return p, nil
}

// durationOf parses a duration as the server shows it. It returns 0 if the setting is off, or is a day or more.
func durationOf(setting string) time.Duration {
	if minutes, ok := strings.CutSuffix(setting, "min"); ok {
		setting = minutes + "m"
	}
	d, _ := time.ParseDuration(setting)
	return d
}
