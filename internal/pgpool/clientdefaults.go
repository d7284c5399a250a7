package pgpool

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/internal/each"
	"ringside/internal/pgcatalog"
)

// This file gives the home shard's defaults to the sessions of SQL clients, as start-up parameters. Those outrank all
// that the server, the database and the role set, RESET returns to them, and they cost no statement.

// maxPassed bounds the bytes of those parameters. A server takes a start-up message of at most 10,000.
const maxPassed = 9000

// passed returns the defaults to put into the start-up message, by name: the pinned ones and those of l.also, as far as
// they fit. Built-in ones come first, since only a custom one can be long.
func (l Login) passed() map[string]string {
	params := map[string]string{}
	if l.Defaults == nil {
		return params
	}
	room := maxPassed
	for _, custom := range []bool{false, true} {
		for _, s := range l.Defaults.Settings {
			if strings.Contains(s.Name, ".") != custom || !s.Pinned() && !slices.Contains(l.also, s.Name) {
				continue
			}
			value := *s.Value
			if s.Native != nil {
				value = string(s.Native)
			}
			if size := len(asOptions(map[string]string{s.Name: value})); size <= room {
				params[s.Name], room = value, room-size
			}
		}
	}
	return params
}

// connectAlike opens a session that computes as the role's sessions on the home shard do. If the server turns out to
// differ in a setting that is not pinned, it logs in again with that setting too. The error may be a
// *pgcatalog.Difference.
func (d clientDialer) connectAlike(ctx context.Context, login Login) (*pgx.Conn, error) {
	conn, err := d.connect(ctx, login)
	switch {
	case login.Defaults == nil:
		return conn, err
	case rejectsSetting(err):
		return nil, rejection(login.User, err)
	case err != nil:
		return nil, err
	}
	comparing, cancel := context.WithTimeout(ctx, handshakeTimeout)
	defer cancel()
	sent := login.parameters(false)
	found, err := find(comparing, conn, NoSlotYet, login.Defaults, func(s pgcatalog.Default) bool {
		_, skip := sent[s.Name]
		return skip
	})
	give, difference := login.Defaults.Compare(found)
	if err == nil && difference == nil && len(give) == 0 {
		linkOf(conn.PgConn()).also = login.also
		return conn, nil
	}
	_ = conn.Close(comparing) // it has only read
	switch {
	case err != nil:
		return nil, err
	case difference != nil:
		return nil, difference
	case login.also != nil:
		return nil, found.Unequal(give[0], "the value is too long for a login")
	}
	login.also = each.Map(give, func(s pgcatalog.Default) string { return s.Name })
	return d.connectAlike(ctx, login)
}

// logIn opens a session of the pool's server that has the home shard's defaults, if it needs any, and returns those.
func (c *Clients) logIn(ctx context.Context, d clientDialer, login Login) (*pgx.Conn, *pgcatalog.Defaults, error) {
	home := c.pool.cfg.Home
	if home == nil {
		conn, err := d.connect(ctx, login)
		return conn, nil, err
	}
	var err error
	if login.Defaults, err = home.Of(ctx, login.User); err != nil {
		return nil, nil, err
	}
	conn, err := d.connectAlike(ctx, login)
	if errors.Is(err, errRejected) {
		home.Suspect()
	}
	c.pool.NoteDifference(login.User, err)
	return conn, login.Defaults, err
}

// NoteDifference takes the outcome of giving a role's session the home shard's defaults. An error that is no
// *pgcatalog.Difference changes nothing.
func (p *Pool) NoteDifference(role string, err error) {
	if difference, differs := errors.AsType[*pgcatalog.Difference](err); differs {
		p.differences.Store(role, difference)
	} else if _, known := p.differences.Load(role); known && err == nil {
		p.differences.Delete(role)
	}
}

// Difference returns why the last session of some role could not be made to compute as on the home shard, or nil.
func (p *Pool) Difference() *pgcatalog.Difference {
	byRole := map[string]*pgcatalog.Difference{}
	for role, difference := range p.differences.Range {
		byRole[role.(string)] = difference.(*pgcatalog.Difference)
	}
	if len(byRole) == 0 {
		return nil
	}
	return byRole[slices.Min(slices.Collect(maps.Keys(byRole)))]
}

// OutdateDefaults has the open sessions replaced as soon as no client uses them, since the home shard's defaults have
// changed.
func (c *Clients) OutdateDefaults() {
	c.defaultsChangedAt.Store(new(time.Now()))
	c.generation.Add(1)
}

// DefaultsChangedSince reports whether OutdateDefaults was called after t. It takes no lock.
func (c *Clients) DefaultsChangedSince(t time.Time) bool {
	at := c.defaultsChangedAt.Load()
	return at != nil && at.After(t)
}

// Restoring returns, by name, the values by which other comes to compute as s does. They are none unless the home
// shard's defaults have changed between the two logins. A nil other stands for the sessions that are opened from now
// on.
func (s *ClientSession) Restoring(other *ClientSession) map[string]string {
	if s.inherited == nil {
		return nil
	}
	var theirs *pgcatalog.Defaults
	if other != nil {
		theirs = other.inherited
	} else {
		theirs = s.source.pool.cfg.Home.Last(s.user)
	}
	if theirs == nil || theirs == s.inherited {
		return nil
	}
	return s.inherited.Restoring(theirs)
}
