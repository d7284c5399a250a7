package pgpool

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/pgcatalog"
)

// This file gives the home shard's defaults to ringside's own sessions. That happens when a session first computes
// something for a client, and not when it is opened: polls and recovery must go on whatever a shard's settings are.

const (
	// refusalLife is how long a session is used after it has turned out to have a setting that it cannot lose. Only a
	// new session shows whether an operator has removed that.
	refusalLife = time.Second
	// sharedLife is how long a comparison holds behind a transaction pooler, whose sessions come and go.
	sharedLife = 10 * time.Second
)

const codeInvalidValue = "22023"

// inheritance is what a connection has got of the home shard's defaults.
type inheritance struct {
	from       *pgcatalog.Defaults // nil: it has not been compared
	at         time.Time
	given      settings
	difference error // that remains
}

// Inherit gives the home shard's defaults to a connection that Configure has made, except for the settings that its
// Options have fixed. It sends nothing if the connection has them already, or if d is nil. A *pgcatalog.Difference says
// that the session has got all that it can, and still differs. The connection must be outside a transaction.
func Inherit(ctx context.Context, conn *pgx.Conn, d *pgcatalog.Defaults) error {
	l := linkOf(conn.PgConn())
	last := l.inherited
	if d == nil || last.from == d && (!l.shared || time.Since(last.at) < sharedLife) {
		return last.difference
	}
	give, difference := compareOwn(ctx, conn, d)
	if give == nil {
		return difference
	}
	if len(give) > 0 {
		_, err := conn.PgConn().Exec(ctx, give.sql(l.shared)).ReadAll()
		if rejectsSetting(err) {
			give, difference = settings{}, rejection(conn.Config().User, err)
		} else if err != nil {
			return err
		}
	}
	l.inherited = inheritance{from: d, at: time.Now(), given: give, difference: difference}
	if l.translator != nil {
		l.translator.prelude = l.prelude()
	}
	return difference
}

// compareOwn returns the settings to give one of ringside's own sessions, and any *pgcatalog.Difference. After another
// error the settings are nil. Behind a transaction pooler each of them costs every transaction, so there they are only
// those that differ or have differed.
func compareOwn(ctx context.Context, conn *pgx.Conn, d *pgcatalog.Defaults) (settings, error) {
	l := linkOf(conn.PgConn())
	isOwn := func(s pgcatalog.Default) bool {
		_, fixed := l.settings[s.Name]
		return fixed || s.ClientOnly
	}
	wasGiven := func(s pgcatalog.Default) bool {
		_, given := l.inherited.given[s.Name]
		return given
	}
	found, err := find(ctx, conn, "", d, func(s pgcatalog.Default) bool { return isOwn(s) || wasGiven(s) })
	if err != nil {
		return nil, err
	}
	differing, difference := d.Compare(found)
	give := settings{}
	for name := range l.inherited.given {
		give[name] = "" // unless d still has it
	}
	for _, s := range d.Settings {
		if !isOwn(s) && s.Value != nil && (wasGiven(s) || s.Pinned() && !l.shared) {
			differing = append(differing, s)
		}
	}
	for _, s := range differing {
		give[s.Name] = *s.Value
	}
	if path, given := give["search_path"]; given {
		give["search_path"] = ownSchemaLast(path, l.defaults.role)
	}
	if difference != nil {
		return give, difference
	}
	return give, nil
}

// all returns the settings of a session of its own, or of each transaction of a shared one, with the inherited ones.
func (l *link) all() settings {
	all := maps.Clone(l.applied)
	if l.shared {
		all = l.settings.over(l.defaults)
	}
	maps.Copy(all, l.inherited.given)
	return all
}

// prelude returns the statements with which each transaction of a shared connection begins.
func (l *link) prelude() []string {
	if len(l.settings)+len(l.inherited.given) == 0 && l.defaults.harmless() {
		return nil
	}
	return []string{readCommittedSQL, l.all().sql(true)}
}

// isFit implements pgxpool.Config.PrepareConn. It has a session replaced whose difference may have been mended.
func isFit(_ context.Context, conn *pgx.Conn) (bool, error) {
	last := &linkOf(conn.PgConn()).inherited
	return last.difference == nil || time.Since(last.at) < refusalLife, nil
}

// errRejected is wrapped together with the *pgcatalog.Difference for a value that a server does not accept.
var errRejected = errors.New("the server rejects a default of the home shard")

// rejectedError is a *pgcatalog.Difference that is errRejected too.
type rejectedError struct{ *pgcatalog.Difference }

func (e rejectedError) Unwrap() []error { return []error{e.Difference, errRejected} }

// rejectsSetting reports whether a server has refused the name or the value of a setting, or the right to set it.
func rejectsSetting(err error) bool {
	pg, answered := errors.AsType[*pgconn.PgError](err)
	return answered && (pg.File == "guc.c" || pg.Code == codeInvalidValue)
}

// rejection describes an error for which rejectsSetting holds.
func rejection(role string, err error) error {
	pg, _ := errors.AsType[*pgconn.PgError](err)
	return rejectedError{&pgcatalog.Difference{
		What: fmt.Sprintf("its server rejects a setting that role %s has on the home shard (%s)", role, pg.Message),
		Fix:  "give that server the locale, the object or the right that it lacks, or alter the setting on the home shard",
	}}
}
