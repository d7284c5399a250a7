package doctor

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"ringside/internal/deployment"
	"ringside/internal/pgpool"
	"ringside/shard"
	"ringside/sidecar/config"
)

// sqlUser is what a shard says of a user of the SQL endpoint.
type sqlUser struct {
	Name             string // quoted
	Exists, MayLogIn bool
	Superuser        bool
	Reapable         bool // the sidecars' role may end its sessions
	// Ungranted are the roles, of the user and those that it is a member of, to which the sidecar would have to grant
	// USAGE on the schema ringside, and may not.
	Ungranted []string

	refusal error // of its login, with the password of the file
}

// sqlUsersSQL describes the users $1, in their order.
const sqlUsersSQL = `select coalesce(json_agg(json_build_object(
	'name', quote_ident(u.name), 'exists', r.oid is not null, 'mayLogIn', r.rolcanlogin,
	'superuser', r.rolsuper, 'reapable', ` + pgpool.MayReapSQL + `,
	'ungranted', array(
		with recursive assumed (oid) as (
			select r.oid union select m.roleid from assumed a join pg_auth_members m on m.member = a.oid)
		select a.oid::regrole::text from assumed a join pg_namespace n on n.nspname = 'ringside'
		where not has_schema_privilege(a.oid, n.oid, 'usage')
			and not has_schema_privilege(n.oid, 'usage with grant option') order by 1)) order by u.n), '[]')::text
from unnest($1::text[]) with ordinality u(name, n) left join pg_roles r on r.rolname = u.name`

func userNames(p *config.Postgres) (names []string) {
	for _, u := range p.Users {
		names = append(names, u.Name)
	}
	return names
}

// trySQLUsers logs in as each user that has a role, as the endpoint would.
func (db *database) trySQLUsers(ctx context.Context, d *deployment.Deployment, users []config.PostgresUser) {
	for i, u := range users {
		if !db.sqlUsers[i].MayLogIn || db.noSession {
			continue
		}
		session := deployment.Session{Name: application, User: u.Name, Password: string(u.Password)}
		conn, err := d.Connect(ctx, db.directDSN, session)
		if db.sqlUsers[i].refusal = err; err == nil {
			_ = conn.Close(ctx) // it has done nothing
		}
	}
}

// judgeEndpoint checks what the SQL endpoint needs of a shard.
func (f *facts) judgeEndpoint(all *findings, db *database) {
	if db.MaxPrepared == 0 && len(f.topology.Shards) > 1 {
		all.add(Warning, "prepared_transactions", db.name,
			"max_prepared_transactions is 0, so writes to several shards, and to reference tables, fail").
			sql(superuser, fmt.Sprintf("alter system set max_prepared_transactions = %d;", db.Connections)).
			remark("on its standbys first, " + thenRestart)
	}
	for _, u := range db.sqlUsers {
		const unknown = "users of the SQL port cannot log in to the shard"
		switch {
		case !u.Exists:
			all.add(Fault, "sql_users", db.name, unknown, u.Name).
				sql(superuser, "create role "+u.Name+" login;").remark("and give it the user's password")
		case !u.MayLogIn:
			all.add(Fault, "sql_users", db.name, unknown, u.Name).sql(superuser, "alter role "+u.Name+" login;")
		case code(u.refusal) == codePassword:
			all.add(Fault, "sql_users", db.name, "the shard refuses the password that postgres.users has for a user",
				u.Name).file("postgres.users", `password: "env:APP_PASSWORD"`).
				remark("with the password of the user's role in that variable")
		case code(u.refusal) == codeAuthorization:
			all.add(Fault, "sql_users", db.name, "pg_hba.conf does not admit users of the SQL port", u.Name).
				sql(superuser, "table pg_hba_file_rules;").remark("and add a line that fits")
		case code(u.refusal) == codePrivilege:
			all.add(Fault, "sql_users", db.name, "users of the SQL port may not connect to the database", u.Name).
				sql(superuser, fmt.Sprintf("grant connect on database %s to %s;", db.Database, u.Name))
		case len(u.Ungranted) > 0:
			all.add(Fault, "sql_rights", db.name,
				"users of the SQL port need USAGE on the schema ringside, which the role may not grant", u.Name).
				sql(superuser, fmt.Sprintf("grant usage on schema ringside to %s;", strings.Join(u.Ungranted, ", ")))
		case u.refusal != nil:
			all.add(Warning, "sql_users", db.name, "a user of the SQL port could not log in",
				u.Name+": "+shard.Cause(u.refusal)).
				sql(superuser, "select rolname, rolconnlimit from pg_roles where rolconnlimit >= 0;").
				remark("and raise a limit that is reached; else run doctor again")
		}
	}
	f.judgeReaping(all, db)
	f.judgeReporters(all, db, "the role does not own tables that need the SQL port's triggers; without those "+
		"each SQL write flushes the keyspace")
}

// judgeReaping warns of what keeps the other sidecars from ending the transactions of a frozen one.
func (f *facts) judgeReaping(all *findings, db *database) {
	warn := func(cause string, details ...string) *Finding {
		return all.add(Warning, "frozen_sidecar", db.name,
			cause+", so the SQL clients of a frozen sidecar would keep their locks", details...)
	}
	if db.pooled && !db.noSession {
		warn("the dsn leads to a transaction pooler").file(db.entry, db.at.line("dsn", db.at.addr())).
			remark("with the password; or accept that, and lower postgres.idle_transaction")
	}
	if limit := pgpool.MaxReapingViewTTL; f.cfg.ViewTTL > limit {
		warn("view_ttl is above "+limit.String()).file("", "view_ttl: "+limit.String())
	}
	for _, u := range db.sqlUsers {
		switch {
		case !u.Exists || u.Reapable:
		case u.Superuser:
			warn("the role may not end the sessions of a superuser", u.Name).
				file("postgres.users", "name: ROLE").remark("naming a role that is no superuser")
		default:
			warn("the role may not end the sessions of users of the SQL port", u.Name).
				sql(superuser, fmt.Sprintf("grant %s to %s;", u.Name, db.Role)).
				remark("the role must have INHERIT")
		}
	}
}

// mayCascade reports whether a write of one row may change rows of keyspaces besides it.
func (db *database) mayCascade() bool {
	for _, ks := range db.keyspaces {
		t := db.table(db.served[ks.Name].oid)
		if t != nil && (len(t.Triggers) > 0 || slices.ContainsFunc(t.Foreign, func(k foreignKey) bool { return k.Acts })) {
			return true
		}
	}
	return false
}

// judgeReporters warns of each keyspace's table to which the role may not add the report triggers.
func (f *facts) judgeReporters(all *findings, db *database, warning string) {
	for _, ks := range db.keyspaces {
		if t := db.table(db.served[ks.Name].oid); t != nil && len(t.Others) > 0 && !f.mustOwn(db, ks, t) {
			all.add(Warning, "sql_triggers", db.name, warning, t.Name).sql(superuser, db.takeOver(t)...)
		}
	}
}
