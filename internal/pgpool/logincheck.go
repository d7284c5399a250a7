package pgpool

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/pgcatalog"
)

// The SQLSTATEs by which a server refuses a login.
const (
	codeInvalidAuthorization = "28000"
	codeInvalidPassword      = "28P01"
	codeNoPrivilege          = "42501"
	codeDatabaseClosed       = "55000"
)

// roleSQL returns LoginCheck.Defaults and LoginCheck.Barred for the role $1, the time, and that of the last reload.
const roleSQL = ` select pg_catalog.concat(r.oid, r.rolsuper, array(
	select s::pg_catalog.text from pg_catalog.pg_db_role_setting s
	where s.setrole in (0, r.oid) and s.setdatabase in (0, d.oid) order by s.setrole, s.setdatabase)),
(r.rolcanlogin and coalesce(r.rolvaliduntil > pg_catalog.now(), true) and d.datallowconn
	and (r.rolsuper or 0 not in (r.rolconnlimit, d.datconnlimit))
	and pg_catalog.has_database_privilege(r.oid, d.oid, 'connect')) is not true,
pg_catalog.now(), pg_catalog.pg_conf_load_time()
from pg_catalog.pg_database d left join pg_catalog.pg_roles r on r.rolname = $1::pg_catalog.name
where d.datname = pg_catalog.current_database()`

// LoginCheck is what a server says to a login at present. The zero value means that it has said nothing.
type LoginCheck struct {
	// Defaults changes with the role's identity and with ALTER ROLE or ALTER DATABASE ... SET; empty if unknown.
	Defaults string
	// Admitted says that the server has accepted the role and its password.
	Admitted bool
	// Refusal wraps the *pgconn.PgError of a server that has not.
	Refusal error
	// Barred says that another password would not help.
	Barred bool

	ofRole       string    // the part of Defaults that needs no login
	at, reloaded time.Time // by the server's clock
}

// defaultsOf returns Defaults for a session of the role that readRole has described. It adds the settings that the
// server's configuration has made the login pass.
func (c LoginCheck) defaultsOf(conn *pgx.Conn) string {
	return c.Defaults + strings.Join(linkOf(conn.PgConn()).also, " ")
}

// IsLoginRefusal reports whether err is a server's refusal of a role, rather than a lack of room or an outage.
func IsLoginRefusal(err error) bool {
	switch fatalCode(err) {
	case codeInvalidAuthorization, codeInvalidPassword, codeNoPrivilege, codeDatabaseClosed:
		return true
	}
	return false
}

// fatalCode returns the SQLSTATE with which a server has ended a connection, or "".
func fatalCode(err error) string {
	if pg, ok := errors.AsType[*pgconn.PgError](err); ok && pg.SeverityUnlocalized == "FATAL" {
		return pg.Code
	}
	return ""
}

// CheckLogin logs in and out again. Only that shows a changed password or pg_hba.conf to a role that is no superuser.
// The session takes no slot: it keeps its connect permit until it has ended, so it stays within the budget.
func (c *Clients) CheckLogin(ctx context.Context, login Login) LoginCheck {
	if c.pool.Refusal() != nil {
		return LoginCheck{}
	}
	d := c.dialer()
	d.trustsProxy = true
	ctx, cancel := context.WithTimeout(ctx, c.pool.ConnectTimeout()+c.pool.cfg.SlotTimeout)
	defer cancel()
	conn, _, err := c.logIn(ctx, d, login)
	if difference, differs := errors.AsType[*pgcatalog.Difference](err); differs {
		return LoginCheck{Admitted: true, Defaults: difference.What} // the sessions are renewed, and the next one fails
	}
	if err != nil {
		return c.explainRefusal(ctx, login.User, err)
	}
	defer conn.Close(ctx)
	role := readRole(ctx, conn, NoSlotYet, login.User)
	return LoginCheck{Admitted: true, Defaults: role.defaultsOf(conn), ofRole: role.Defaults, at: role.at}
}

// Unchanged reports whether a login that was admitted would give the same again, unless the password has changed. It
// costs the server far less than a login.
func (c *Clients) Unchanged(ctx context.Context, user string, last LoginCheck) bool {
	if !last.Admitted || last.at.IsZero() {
		return false
	}
	longestLogin := c.pool.ConnectTimeout() + c.pool.cfg.SlotTimeout
	ctx, cancel := context.WithTimeout(ctx, longestLogin)
	defer cancel()
	session, err := c.pool.Acquire(ctx, Control)
	if err != nil {
		return false
	}
	defer session.Release()
	role := readRole(ctx, session.Conn(), "", user)
	// A login goes by the pg_hba.conf of its beginning.
	return role.Defaults == last.ofRole && !role.Barred && role.reloaded.Before(last.at.Add(-longestLogin))
}

// explainRefusal asks the catalogs where the SQLSTATE is ambiguous. A role that is dropped or has expired gets that of
// a wrong password, and one with a connection limit of 0 that of a role whose own sessions use up its limit.
func (c *Clients) explainRefusal(ctx context.Context, user string, refusal error) (check LoginCheck) {
	code := fatalCode(refusal)
	if code != codeInvalidPassword && code != codeTooManyConnections {
		if IsLoginRefusal(refusal) {
			return LoginCheck{Refusal: refusal, Barred: true}
		}
		return LoginCheck{}
	}
	if session, err := c.pool.Acquire(ctx, Control); err == nil {
		defer session.Release()
		check = readRole(ctx, session.Conn(), "", user)
	}
	if check.Barred || code == codeInvalidPassword {
		return LoginCheck{Refusal: refusal, Barred: check.Barred}
	}
	check.Admitted = check.Defaults != "" // a server checks the password before it counts the role's sessions
	return check
}

// readRole returns the zero value after an error: an operator may have revoked the right to read the catalogs. mark
// is NoSlotYet for a session without a slot. One that has a slot must not say so, or listedSQL would not count it.
func readRole(ctx context.Context, conn *pgx.Conn, mark, user string) (check LoginCheck) {
	if conn.QueryRow(ctx, mark+roleSQL, user).Scan(&check.Defaults, &check.Barred, &check.at, &check.reloaded) != nil {
		return LoginCheck{}
	}
	return check
}
