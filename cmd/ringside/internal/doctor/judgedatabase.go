package doctor

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/check"
	"ringside/internal/display"
	"ringside/internal/each"
	"ringside/internal/pgcatalog"
	"ringside/internal/pgpool"
	"ringside/shard"
	"ringside/shard/cdc"
	"ringside/shard/keyspace"
	"ringside/shard/origin"
	"ringside/sidecar/config"
)

const (
	thenRestart = "then restart PostgreSQL"
	reload      = "select pg_reload_conf();"
	limitSlots  = "alter system set max_slot_wal_keep_size = '10GB';"
	// unlimited is the max_slot_wal_keep_size with which a slot can fill the disk.
	unlimited = "-1"
	// followedFrom is the first server_version_num whose WAL is followed.
	followedFrom = 150000

	// Sessions beside a shard's budget: the follower's and those of one move; and those of one sidecar on the catalog.
	shardSessions, catalogSessions = 5, 3
)

func (e endpoint) addr() string { return net.JoinHostPort(e.host, strconv.Itoa(int(e.port))) }

// flags returns the options by which PostgreSQL's programs reach the database.
func (e endpoint) flags() string {
	return fmt.Sprintf("-h %s -p %d -U %s -d %s",
		display.ShellWord(e.host), e.port, display.ShellWord(e.role), display.ShellWord(e.database))
}

// line returns a line of the file that names the database at another address.
func (e endpoint) line(key, addr string) string {
	dsn := url.URL{Scheme: "postgres", User: url.User(e.role), Host: addr, Path: "/" + e.database}
	return key + ": " + strconv.Quote(dsn.String())
}

func quote(name string) string { return pgx.Identifier{name}.Sanitize() }

// judgeDatabase reports whether the database can be used, so that more can be said of it. earlier are those that can.
func (f *facts) judgeDatabase(all *findings, db *database, earlier []*database) bool {
	twin := slices.IndexFunc(earlier, func(o *database) bool {
		return o.Instance == db.Instance && o.Database == db.Database
	})
	switch {
	case db.failed != endpoint{}:
		db.judgeConnecting(all)
	case pgcatalog.SQLState(db.err) == codeLocked:
		all.add(Fault, "locked", db.name, "a transaction holds an exclusive lock on a table that has to be read").
			sql(db.Role, "select pid, relation::regclass from pg_locks where mode = 'AccessExclusiveLock';").
			remark("to find it, then let it end")
	case db.err != nil && db.Withheld.From(pgcatalog.Serving) != nil:
		db.reportLoss(all, Fault, pgcatalog.Serving)
	case catalogGrant(db.err) != "":
		all.add(Fault, "unreadable", db.name, "the role may not read a system catalog", shard.Cause(db.err)).
			sql(superuser, catalogGrant(db.err))
	case db.err != nil:
		all.add(Fault, "unreadable", db.name, "the database cannot be examined", display.OneLine(db.err.Error())).
			shell("", "pg_isready "+db.at.flags()).remark("until it answers")
	case origin.CheckVersion(db.name, db.Version) != nil:
		all.add(Fault, "version", db.name, "PostgreSQL is too old for ringside", db.Release).
			file(db.entry, db.at.line("dsn", "HOST:PORT")).remark("naming a server of version 15 or newer")
	case twin >= 0 && db.shard:
		all.add(Fault, "duplicate", db.name, "its dsn leads to the same database as that of "+earlier[twin].name).
			file(db.entry, db.at.line("dsn", "HOST:PORT")).remark("naming a database of its own")
	case f.isForeign(db):
		all.add(Fault, "foreign", db.name,
			fmt.Sprintf("the database is a shard of %v, which the catalog does not hold", db.cluster)).
			file("catalog", `dsn: "env:CATALOG_DSN"`).
			remark("naming that cluster's catalog; or run ringside uninstall with that cluster's file")
	case db.holds != "" && db.holds != db.name:
		all.add(Fault, "foreign", db.name, "its dsn leads to the database of shard "+db.holds).
			file(db.entry, db.at.line("dsn", "HOST:PORT")).remark("naming the right database")
	default:
		db.judgeVersion(all)
		f.judgeSchema(all, db)
		f.judgeFunctions(all, db)
		db.judgeHost(all)
		return true
	}
	return false
}

// isForeign reports whether another cluster has installed the database as its shard.
func (f *facts) isForeign(db *database) bool {
	return db.cluster != nil && f.known() && !db.cluster.SameCluster(f.identity())
}

func (db *database) judgeConnecting(all *findings) {
	at, why := db.failed, shard.Cause(db.err)
	if pg, ok := errors.AsType[*pgconn.PgError](db.err); ok {
		why = pg.Message
	}
	switch c := pgcatalog.SQLState(db.err); {
	case c == codePassword:
		db.judgePassword(all, why)
	case c == codeAuthorization && strings.Contains(why, "does not exist"):
		all.add(Fault, "credentials", db.name, "the role does not exist", quote(at.role)).
			sql(superuser, "create role "+quote(at.role)+" login;").remark("in any database, then set its password")
	case c == codeAuthorization:
		all.add(Fault, "credentials", db.name, "PostgreSQL does not let the role in", why).
			sql(superuser, "alter role "+quote(at.role)+" login;", "table pg_hba_file_rules;").
			remark("and add a line to pg_hba.conf if none fits")
	case c == codeNoDatabase:
		all.add(Fault, "database", db.name, "the database does not exist; correct the "+at.key+", or create it", why).
			sql(superuser, fmt.Sprintf("create database %s owner %s;", quote(at.database), quote(at.role))).
			remark("in another database of that server")
	case c == codePrivilege:
		all.add(Fault, "rights", db.name, "the role may not connect to the database").
			sql(superuser, fmt.Sprintf("grant connect on database %s to %s;", quote(at.database), quote(at.role)))
	case c == codeTooMany:
		all.add(Fault, "connections", db.name, "PostgreSQL has no connection to spare", why).
			sql(superuser, "select usename, application_name, count(*) from pg_stat_activity group by 1, 2;").
			remark("then end some sessions, or raise the limit")
	case errors.Is(db.err, pgconn.ErrReadOnlyConnection):
		all.add(Fault, "standby", db.name, "the "+at.key+" leads to a standby, or default_transaction_read_only is on").
			file(db.entry, at.line(at.key, "HOST:PORT")).remark("naming the primary")
	default:
		all.add(Fault, "unreachable", db.name, "PostgreSQL does not answer; start it, or correct the "+at.key, why).
			shell("", "pg_isready "+at.flags()).remark("until it answers")
	}
}

// judgePassword cures the file and never the role, whose password other sidecars and programs may be using.
func (db *database) judgePassword(all *findings, why string) {
	const remark = "with the whole connection string, password included, in that variable"
	at := db.failed
	line := func(key string) string { return fmt.Sprintf(`%s: "env:%s"`, key, variable(key, db.name)) }
	if !isListed(db.entry) {
		keys := line("dsn")
		if db.directDSN != db.dsn {
			keys += ", " + line("direct_dsn")
		}
		all.add(Fault, "credentials", db.name, "the cluster has this shard, and the file lacks its password",
			config.Redact(db.dsn)).
			file(db.entry, fmt.Sprintf("- { name: %q, %s }", db.name, keys)).remark(remark)
		return
	}
	what := "PostgreSQL refuses the password of the " + at.key
	if !at.hasPassword {
		what = "PostgreSQL wants a password, and neither the " + at.key + " nor PGPASSWORD has one"
	}
	entries := []string{db.entry}
	if db.shard && db.catalog && at.key == "dsn" {
		entries = append(entries, "catalog")
	}
	all.add(Fault, "credentials", db.name, what, why).
		cure(Cure{Language: File, On: entries, Commands: []string{line(at.key)}, Remark: remark})
}

func (f *facts) judgeSchema(all *findings, db *database) {
	if !db.CreatesSchemas && (db.Schema == nil || f.follows(db) && !db.publication.Exists) {
		all.add(Fault, "rights", db.name,
			"the role lacks CREATE on the database, for ringside's schema and publication").
			sql(superuser, fmt.Sprintf("grant create on database %s to %s;", db.Database, db.Role))
	}
	if s := db.Schema; !db.usable() {
		x := all.add(Fault, "rights", db.name, "the schema ringside belongs to another role", s.Owner)
		switch {
		case !s.AsShard && !s.AsCatalog:
			x.sql(superuser, "alter schema ringside owner to "+db.Role+";")
		case !s.OwnerIsSuperuser:
			x.grant(fmt.Sprintf("grant %s to %s;", s.Owner, db.Role))
		default:
			at := db.at
			at.role = strings.Trim(s.Owner, `"`)
			x.file(db.entry, at.line(at.key, at.addr())).remark("with that role's password")
		}
	}
}

// judgeHost reports what the sidecar warns of at its start.
func (db *database) judgeHost(all *findings) {
	if db.host.CreatesInSchema {
		all.add(Warning, "search_path", db.name, "tables that the role creates land in the schema ringside").
			sql(db.Role, fmt.Sprintf("alter role %s in database %s set search_path = public;", db.Role, db.Database))
	}
	for _, name := range db.host.Strays {
		all.add(Warning, "schema", db.name, "the schema ringside holds tables of the application", name).
			sql("their owner", "alter table ringside."+name+" set schema public;")
	}
	if len(db.host.Publications) > 0 {
		all.add(Warning, "publications", db.name,
			"publications FOR ALL TABLES include ringside's tables, and stop a subscriber that lacks them; publish "+
				"tables or schemas instead, or give subscribers the schema",
			db.host.Publications...).
			cure(Cure{Language: Shell, Later: true,
				Commands: []string{"pg_dump " + db.at.flags() + " --schema-only -n ringside"}}).
			remark("to get the schema for each subscriber")
	}
	for _, d := range db.unlikeHome {
		all.add(Fault, string(check.DefaultsDiffer), db.name,
			"its sessions cannot compute as those of the home shard, so statements fail there", d.Error())
	}
	for i, err := range db.replicas {
		if err != nil {
			all.add(Warning, "replicas", db.name, "replicas cannot be used, so all misses go to the primary",
				fmt.Sprintf("replicas[%d]: %s", i, shard.Cause(err))).
				file(db.entry, "replicas: []").remark("unless you bring them back as standbys")
		}
	}
}

// judgeConnections compares the limits of the server with the budgets of all its databases.
func (f *facts) judgeConnections(all *findings, db *database, usable []*database) {
	if db.pooled { // the pooler's size is the budget
		return
	}
	var ofServer, ofRole, ofDatabase int
	for _, o := range usable {
		n := 0
		if o.shard && !o.pooled {
			n = o.budget + shardSessions
		}
		if o.catalog && !o.pooled {
			n += catalogSessions
		}
		if o.Instance != db.Instance {
			continue
		}
		if ofServer += n; o.Role == db.Role {
			ofRole += n
		}
		if o.Database == db.Database {
			ofDatabase += n
		}
	}
	const what = "the shards' max_connections in the file let ringside open more sessions than PostgreSQL allows"
	if free := db.Connections - db.Reserved - db.Others; ofServer > free {
		all.add(Warning, "connections", db.name, what, fmt.Sprintf("%d against %d that are free", ofServer, free)).
			raise("max_connections", db.Connections+ofServer)
	}
	if db.RoleLimit >= 0 && ofRole > db.RoleLimit {
		all.add(Warning, "connections", db.name, what, fmt.Sprintf("%d against the role's %d", ofRole, db.RoleLimit)).
			grant(fmt.Sprintf("alter role %s connection limit %d;", db.Role, db.RoleLimit+ofRole))
	}
	if db.DatabaseLimit >= 0 && ofDatabase > db.DatabaseLimit {
		all.add(Warning, "connections", db.name, what,
			fmt.Sprintf("%d against the database's %d", ofDatabase, db.DatabaseLimit)).
			grant(fmt.Sprintf("alter database %s connection limit %d;", db.Database,
				db.DatabaseLimit+ofDatabase))
	}
}

// ownSlot returns the shard's replication slot; the zero value if it has none yet.
func (f *facts) ownSlot(db *database) pgcatalog.Slot {
	name := cdc.ClusterSlotName(f.topology.ID(), db.name)
	slot, _ := each.Find(db.Slots, func(s pgcatalog.Slot) bool { return s.Name == name })
	return slot
}

// judgeFollowing checks what following the WAL needs of the server and the role.
func (f *facts) judgeFollowing(all *findings, db *database, usable []*database) {
	const (
		unfollowed = ", so changes by other programs would not invalidate cached rows"
		accept     = " (invalidation: off accepts that)"
		logical    = "alter system set wal_level = logical;"
	)
	replicate := "alter role " + db.Role + " replication;"
	if db.shard && (db.noSession || pgpool.NeedsDirectDSN(db.streamErr)) {
		level := Warning
		if f.follows(db) || f.cfg.Postgres != nil {
			level = Fault
		}
		addr := net.JoinHostPort(cmp.Or(db.Address, db.at.host), strconv.Itoa(db.Port))
		all.add(level, "pooler", db.name,
			"the "+db.at.key+" leads to a pooler, which can neither stream the WAL nor shard tables").
			file(db.entry, db.at.line("direct_dsn", addr)).remark("with the password")
	}
	switch {
	case !db.isCached():
		return
	case db.Version < followedFrom && f.follows(db):
		all.add(Fault, "version", db.name,
			"the WAL of PostgreSQL 14 cannot be followed; upgrade it, or rely on the ttl").
			file("", "invalidation: off")
		return
	case !f.follows(db):
		x := all.add(Warning, "invalidation", db.name,
			"invalidation is off, so a row that another program changes stays cached until its ttl ends")
		if !db.Replication {
			x.sql(superuser, replicate)
		}
		if db.SlotKeep == unlimited {
			x.sql(superuser, limitSlots, reload).remark("or ringside's slot can fill the disk while no sidecar runs")
		}
		if db.WALLevel != "logical" {
			x.sql(superuser, logical).remark(thenRestart)
		}
		x.file("", "invalidation: wal").remark("then raise each keyspace's ttl that is short for this reason")
		return
	}
	if db.WALLevel != "logical" {
		all.add(Fault, "wal_level", db.name, "wal_level is not logical"+unfollowed+accept).
			sql(superuser, logical).remark(thenRestart)
	}
	// The attempt counts where one was made: a managed service may grant the right without the attribute.
	tried := !db.noSession && db.Senders < db.MaxSenders || f.ownSlot(db).Active
	switch {
	case pgcatalog.SQLState(db.streamErr) == codePrivilege,
		(!tried || pgpool.NeedsDirectDSN(db.streamErr)) && !db.Replication:
		all.add(Fault, "replication", db.name, "the role lacks REPLICATION"+unfollowed+accept).sql(superuser, replicate)
	case db.streamErr != nil && !pgpool.NeedsDirectDSN(db.streamErr) && pgcatalog.SQLState(db.streamErr) != codeTooMany:
		all.add(Fault, "replication", db.name, "a replication connection fails"+unfollowed,
			shard.Cause(db.streamErr)).
			file("", "invalidation: off").remark("unless you can fix that")
	}
	f.judgeSlots(all, db, usable)
	f.judgePublication(all, db)
}

func (f *facts) judgeSlots(all *findings, db *database, usable []*database) {
	slots, senders := len(db.Slots), db.Senders
	for _, o := range usable {
		if own := f.ownSlot(o); o.Instance == db.Instance && f.follows(o) && !own.Active && f.known() {
			if senders++; own.Name == "" {
				slots++
			}
		}
	}
	const spare = 4
	if slots > db.MaxSlots {
		all.add(Fault, "slots", db.name, "too few replication slots are free: each shard needs one").
			raise("max_replication_slots", slots+spare)
	}
	if senders > db.MaxSenders {
		all.add(Fault, "senders", db.name, "too few WAL senders are free: each shard needs one").
			raise("max_wal_senders", senders+spare)
	}
	for _, s := range db.Slots {
		if strings.HasPrefix(s.Name, "ringside_") && s.Here && !s.Active && s != f.ownSlot(db) && f.known() &&
			db.holds == "" {
			all.add(Warning, "slots", db.name, "slots of a former cluster retain WAL", s.Name).
				sql(superuser, "select pg_drop_replication_slot('"+s.Name+"');").destructive()
		}
	}
	if db.SlotKeep == unlimited {
		all.add(Warning, "max_slot_wal_keep_size", db.name,
			"max_slot_wal_keep_size is unlimited, so ringside's slot can fill the disk while no sidecar runs").
			sql(superuser, limitSlots, reload)
	}
	if cdc.MayBeSynchronous(db.Synchronous) {
		all.add(Warning, "synchronous_standby_names", db.name,
			"synchronous_standby_names matches ringside's stream, which therefore has to reconnect regularly",
			db.Synchronous).
			sql(superuser, "alter system set synchronous_standby_names = 'NAME';", reload).
			remark("naming your standbys")
	}
}

func (f *facts) judgePublication(all *findings, db *database) {
	p := &db.publication
	// One that lacks nothing serves as it is, whichever role owns it.
	lacks := slices.ContainsFunc(db.keyspaces, func(ks *keyspace.Keyspace) bool { return !p.Tables[ks.Name].Published })
	if !db.OwnsPublication && p.Alters && db.usable() {
		level := Warning
		if lacks {
			level = Fault
		}
		all.add(level, "publication", db.name,
			"the publication ringside has to be changed, and belongs to another role").
			sql(superuser, "alter publication ringside owner to "+db.Role+";")
	}
	if len(p.Dropped) > 0 && db.holds == "" && db.usable() {
		all.add(Warning, "publication", db.name,
			"a publication named ringside exists, and ringside will take the tables without a keyspace out of it",
			p.Dropped...).
			sql("its owner", "alter publication ringside rename to application;").remark("if it is yours")
	}
}
