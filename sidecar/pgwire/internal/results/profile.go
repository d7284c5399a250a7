package results

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/sql/cacheable"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/wire"
)

// maxProfiles bounds the profiles of a snapshot.
const maxProfiles = 1024

// profileStatement describes a client's session. The digest has what no catalog of the database tells: the settings
// that shape an answer, wherever they come from, and the memberships of the roles whose rights a query uses.
var profileStatement = wire.Own(`with recursive used (oid) as (
	select r.oid from pg_catalog.pg_roles r where r.rolname in (current_user, session_user)
	union select c.relowner from pg_catalog.pg_class c where c.oid >= 16384 and c.relkind = 'v'
	union select m.roleid from used u join pg_catalog.pg_auth_members m on m.member = u.oid
)
select pg_catalog.convert_to(pg_catalog.json_build_object('path', pg_catalog.current_schemas(false),
	'isolation', pg_catalog.current_setting('default_transaction_isolation'),
	'zone', pg_catalog.current_setting('TimeZone'),
	'timeouts', array[pg_catalog.current_setting('statement_timeout'), pg_catalog.current_setting('lock_timeout')],
	'digest', pg_catalog.concat(current_user, array(select pg_catalog.current_setting(name) from pg_catalog.unnest(
		'{DateStyle,IntervalStyle,timezone_abbreviations,extra_float_digits,bytea_output,xmlbinary,xmloption,
		client_encoding,lc_monetary,lc_numeric,lc_time,default_text_search_config,standard_conforming_strings,
		backslash_quote,escape_string_warning,client_min_messages,array_nulls,transform_null_equals,
		quote_all_identifiers}'::pg_catalog.text[]) name),
		array(select (r.oid, r.rolname, r.rolsuper, r.rolinherit) from pg_catalog.pg_roles r
			where r.oid in (select oid from used) order by r.oid),
		array(select m.xmin from pg_catalog.pg_auth_members m where m.member in (select oid from used)
			order by m.roleid, m.member, m.grantor),
		(select d.datdba from pg_catalog.pg_database d where d.datname = pg_catalog.current_database()))
)::pg_catalog.text, 'UTF8')`)

// profileKey names the clients that have the same profile.
type profileKey struct{ user, settings string }

// profile is what a session says for them. It is immutable.
type profile struct {
	session       cacheable.Session
	readCommitted bool          // by default
	patience      time.Duration // how long a statement may wait for another's execution
	digest        [32]byte      // of all this, the key and the snapshot's stamps
}

// profileEntry has the last profile, which is nil before the first.
type profileEntry struct {
	*profile
	freshness
	load shared
}

// longestPatience bounds the wait for another reader's execution.
const longestPatience = time.Minute

const noProfile = "its role's settings are being read"

// profileOf returns the profile of a client, or why there is none. It may ask the home shard, and then fails as the
// statement would if that is overloaded.
func (c *Cache) profileOf(client Client, snap *snapshot) (*profile, string, error) {
	key := profileKey{client.Role(), client.Parsing()}
	entry := snap.profiles[key]
	if entry == nil {
		if len(snap.profiles) >= maxProfiles {
			clear(snap.profiles)
		}
		entry = &profileEntry{}
		snap.profiles[key] = entry
	}
	now := c.deps.Runner.Now()
	switch {
	case entry.due(now) && !entry.load.running() && client.MayAsk():
		if err := c.askProfile(client, snap, key, entry); err != nil {
			return nil, "", err
		}
	case !entry.valid(now):
		entry.load.await(client.Task(), now)
	}
	if !entry.valid(now) {
		return nil, noProfile, nil
	}
	return entry.profile, "", nil
}

func (c *Cache) askProfile(client Client, snap *snapshot, key profileKey, entry *profileEntry) error {
	now := c.deps.Runner.Now()
	entry.load.began = now
	defer entry.load.end()
	answer, err := client.AskHome(profileStatement)
	if pg, rejected := errors.AsType[*pgconn.PgError](err); rejected && pg.Routine != "" && pg.Code != sqlerr.Cancelled {
		return nil // by the server, which may still take the statement
	} else if sqlerr.IsOutage(err) {
		return nil // the statement may need only other shards
	} else if err != nil {
		return err
	}
	stamps := snap.stamps
	if c.cfg.ConsistentReads {
		stamps = append(slices.Clip(stamps), "consistent reads")
	}
	next, err := newProfile(answer, key, stamps)
	if err != nil {
		return err
	}
	if last := entry.profile; last != nil && last.digest == next.digest {
		next = last // by which the verdicts are kept
	} else if last != nil {
		c.deps.Runner.Go(func(ctx context.Context) { _ = c.deps.EndCatalog(ctx) }) // as in snapshots.gotToken
	}
	entry.profile, entry.freshness = next, freshnessOf(now, c.deps.Runner.Now(), checkEvery)
	return nil
}

func newProfile(answer []byte, key profileKey, stamps []string) (*profile, error) {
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
		digest:        sha256.Sum256(fmt.Appendf(nil, "%q %q %q %q", key.user, key.settings, stamps, answer)),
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
