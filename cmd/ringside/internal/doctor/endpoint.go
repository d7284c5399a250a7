package doctor

import (
	"fmt"
	"slices"
	"strings"

	"ringside/internal/check"
	"ringside/internal/pgcatalog"
	"ringside/internal/pgpool"
	"ringside/sidecar/config"
	"ringside/sidecar/topology"
)

// sqlUser is what a shard says of a user of the SQL endpoint, besides the pgcatalog.User at the same index.
type sqlUser struct {
	Superuser bool
	Reapable  bool // the sidecars' role may end its sessions
	// Ungranted are the roles, of the user and those that it may assume, to which the sidecar would have to grant
	// USAGE on the schema ringside, and may not.
	Ungranted []string

	trial pgpool.Trial // of its login, with the password of the file, and of reading its profile
}

func userNames(p *config.Postgres) (names []string) {
	for _, u := range p.Users {
		names = append(names, u.Name)
	}
	return names
}

const standbysFirst = "on its standbys first, " + thenRestart

// intent returns the topology as the requirements of servers see it.
func (f *facts) intent() check.Intent {
	in := check.Intent{
		Shards: len(f.topology.Shards), SQLPort: f.cfg.Postgres != nil, Spread: !f.topology.HomeOwnsAll(),
		Reference: len(f.topology.References()) > 0, Sharded: slices.ContainsFunc(f.cfg.Set().Keyspaces(), f.spread),
	}
	for _, record := range f.topology.Tables() {
		in.Sharded = in.Sharded || record.Kind == topology.ShardedTable
	}
	return in
}

// judgePreparation notes what the server of an only shard will need for the others that are planned.
func (f *facts) judgePreparation(all *findings, db *database) {
	statements, restart := check.Preparation(db.Server, f.cfg.Postgres != nil)
	if len(f.topology.Shards) == 1 && f.sharding() && restart {
		all.add(Note, "more_shards", db.name, "ringside shard add will be refused until the server has these settings").
			sql(superuser, statements...).remark(standbysFirst)
	}
}

// judgeEndpoint checks what the SQL endpoint needs of a shard.
func (f *facts) judgeEndpoint(all *findings, db *database) {
	for _, x := range check.Requirements(db.Server, f.intent()) {
		switch x.Kind {
		case check.SQLUser:
			all.add(Fault, string(x.Kind), db.name, "users of the SQL port cannot log in to the shard", x.Object).
				sql(superuser, x.SQL).remark("and give a new role the user's password")
		case check.PreparedTransactions:
			if len(f.topology.Shards) > 1 { // judgePreparation tells of it before
				level := Warning
				if x.Level == check.Wrong {
					level = Fault
				}
				all.add(level, string(x.Kind), db.name, x.Message).sql(superuser, x.SQL).remark(standbysFirst)
			}
		}
	}
	for i, u := range db.sqlUsers {
		if !db.Users[i].MayLogIn || f.judgeLogin(all, db, i) {
			continue
		}
		if len(u.Ungranted) > 0 {
			all.add(Fault, "sql_rights", db.name,
				"users of the SQL port need USAGE on the schema ringside, which the role may not grant",
				db.Users[i].Name).
				grant(fmt.Sprintf("grant usage on schema ringside to %s;", strings.Join(u.Ungranted, ", ")))
		}
	}
	f.judgeResultQueries(all, db)
	f.judgeOwnership(all, db)
	f.judgeReaping(all, db)
	f.judgeReporters(all, db, "the role does not own tables that need the SQL port's triggers; without those "+
		"each SQL write flushes the keyspace")
}

// judgeOwnership warns if the SQL port can cache no result, because the role may put a trigger on no table.
func (f *facts) judgeOwnership(all *findings, db *database) {
	tables := db.tables()
	meantToCache := db.cachesResults() || len(db.keyspaces) == 0 && !f.sharding()
	ownsOne := slices.ContainsFunc(tables, func(t *table) bool { return len(check.NotOwnedIn(t)) == 0 })
	if !meantToCache || ownsOne {
		return
	}
	for _, t := range tables {
		all.add(Warning, "no_table_owned", db.name, "the role owns none of the tables, so no result can be cached",
			db.defs.Short(t)).sql(superuser, db.takeOver(t)...)
	}
}

// judgeReaping warns of what keeps the other sidecars from ending the transactions of a frozen one.
func (f *facts) judgeReaping(all *findings, db *database) {
	warn := func(cause string, details ...string) *Finding {
		return all.add(Warning, "frozen_sidecar", db.name,
			cause+", so the SQL clients of a frozen sidecar would keep their locks", details...)
	}
	if db.pooled && !db.noSession {
		warn("the dsn leads to a transaction pooler").file(db.entry, db.at.line("dsn", db.at.addr())).
			remark("with the password; if the fleet needs the pooler, keep it and lower postgres.idle_transaction")
	}
	if limit := pgpool.MaxReapingViewTTL; f.cfg.ViewTTL > limit {
		warn("view_ttl is above "+limit.String()).file("", "view_ttl: "+limit.String())
	}
	for i, u := range db.sqlUsers {
		switch name := db.Users[i].Name; {
		case !db.Users[i].Exists || u.Reapable:
		case u.Superuser:
			warn("the role may not end the sessions of a superuser", name).
				file("postgres.users", "name: ROLE").remark("naming a role that is no superuser")
		default:
			warn("the role may not end the sessions of users of the SQL port", name).
				grant(fmt.Sprintf("grant %s to %s;", name, db.Role)).
				remark("the role must have INHERIT")
		}
	}
}

// mayCascade reports whether a write of one row may change rows of keyspaces besides it.
func (db *database) mayCascade() bool {
	for _, ks := range db.keyspaces {
		t := db.served[ks.Name].table
		if t != nil && (len(check.Firing(t)) > 0 || slices.ContainsFunc(foreignKeysOf(t), (*pgcatalog.ForeignKey).Acts)) {
			return true
		}
	}
	return false
}

// judgeReporters warns of each keyspace's table to which the role may not add the report triggers.
func (f *facts) judgeReporters(all *findings, db *database, warning string) {
	for _, ks := range db.keyspaces {
		if t := db.served[ks.Name].table; t != nil && len(check.NotOwnedIn(t)) > 0 && !f.mustOwn(db, ks, t) {
			all.add(Warning, "sql_triggers", db.name, warning, db.defs.Short(t)).sql(superuser, db.takeOver(t)...)
		}
	}
}
