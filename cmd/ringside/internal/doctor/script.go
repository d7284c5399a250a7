package doctor

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"ringside/internal/deployment"
	"ringside/internal/display"
	"ringside/internal/each"
	"ringside/internal/pgcatalog"
	"ringside/sidecar/config"
)

// Script returns a script by which psql, as a superuser, gives a server all that it needs to be a shard. The script
// looks at the server that it runs on, so it serves for the home shard's and for a new one, and may be repeated. It
// names the role and the database of the home shard, or of target: a shard's name, or a connection string. The
// report is that of Examine.
func Script(ctx context.Context, cfg *config.Config, file, target string, timeout time.Duration) (string, *Report, error) {
	f := &facts{cfg: cfg, file: file, forScript: true}
	if err := f.gather(ctx, timeout); err != nil {
		return "", nil, err
	}
	if len(f.topology.Shards) == 0 {
		return "", nil, errors.New("the cluster has no shard, and so needs no PostgreSQL")
	}
	home := &f.databases[0]
	if home.template.Database == "" {
		return "", nil, fmt.Errorf("the script describes shard %s, which cannot be read: `%s` has the cure", home.name,
			display.Command("doctor", "-c", file))
	}
	name, at, err := f.locate(cmp.Or(target, home.name))
	if err != nil {
		return "", nil, err
	}
	report := f.judge()
	s := script{Template: home.template, at: at, cures: each.Distinct(report.scripted[name])}
	if name == home.name { // a pooler or a default may stand between the connection string and these
		s.at.database, s.at.role = s.Database, s.Role
	}
	if p := cfg.Postgres; p != nil {
		s.users = userNames(p)
	}
	return s.render(), report, nil
}

// locate finds a shard of the cluster or of the file, or else reads a connection string. name is empty then.
func (f *facts) locate(target string) (name string, at endpoint, err error) {
	name = config.FoldName(target)
	dsn := string(cmp.Or(f.cfg.Shard(name).DirectDSN, f.cfg.Shard(name).DSN))
	if i := f.topology.ShardIndex(name); i >= 0 {
		dsn = deployment.DirectDSN(f.cfg, f.topology.Shards[i])
	} else if parsed, err := config.ParseDSN(target); dsn == "" && err == nil {
		name, dsn = "", string(parsed)
	}
	if at = endpointOf("dsn", dsn); dsn == "" || at.role == "" {
		return "", at, errors.New("--for is neither a shard of the cluster or of the file, nor a connection string")
	}
	at.database = cmp.Or(at.database, at.role)
	return name, at, nil
}

// scriptCommand returns Report.Script.
func (f *facts) scriptCommand(usable []*database) string {
	if len(usable) == 0 || usable[0].name != f.topology.Home() || !usable[0].NeedsRestart() {
		return ""
	}
	return deployment.ScriptCommand(f.file, usable[0].at.host, usable[0].at.port)
}

// script is what Script prints.
type script struct {
	pgcatalog.Template
	at    endpoint // whose role the sidecars use
	users []string // of the SQL port
	cures []string // of findings in the database, if it is a shard already

	text strings.Builder
}

func (s *script) line(format string, args ...any) { fmt.Fprintf(&s.text, format+"\n", args...) }

// when adds the lines of body, which psql skips unless a condition in SQL holds.
func (s *script) when(condition string, body func()) {
	s.line(`select %s as due \gset`, condition)
	s.line(`\if :due`)
	body()
	s.line(`\endif`)
}

// literal quotes a text for SQL, whatever standard_conforming_strings is.
func literal(text string) string {
	quoted := "'" + strings.ReplaceAll(text, "'", "''") + "'"
	if strings.Contains(text, `\`) {
		return "E" + strings.ReplaceAll(quoted, `\`, `\\`)
	}
	return quoted
}

// raiseSQL has psql give a setting the value of an expression, unless it is that high already.
func raiseSQL(setting, to string) string {
	return fmt.Sprintf(`select 'alter system set %s = ' || %s where current_setting('%[1]s')::int < %[2]s \gexec`, setting, to)
}

// render is pure.
func (s *script) render() string {
	s.line(`-- Gives a PostgreSQL server what it needs to be a shard of ringside, with the database %s for the role %s.
-- Run it in psql as a superuser, on the first server and on each new one. It adds only what the server lacks, so it may
-- be repeated. Make the settings on standbys first, and see that pg_hba.conf admits the roles.
\set ON_ERROR_STOP on
\set QUIET on
\encoding UTF8`, display.Printable(s.at.database), display.Printable(s.at.role))
	s.roles()
	s.database()
	s.settings()
	return s.text.String()
}

func (s *script) roles() {
	s.line("\n-- The roles that the schema names, as they are on the home shard.")
	logins := each.Distinct(append([]string{s.at.role}, s.users...))
	roles := slices.Clone(s.Roles)
	for _, name := range logins {
		i := slices.IndexFunc(roles, func(r pgcatalog.TemplateRole) bool { return r.Name == name })
		if i < 0 {
			i, roles = len(roles), append(roles, pgcatalog.TemplateRole{Name: name})
		}
		if name == s.at.role && name != s.Role { // ringside's own tables will belong to the home shard's role
			roles[i].MemberOf = append(slices.Clip(roles[i].MemberOf), s.Role)
		}
	}
	for _, r := range roles {
		s.when("not exists (select from pg_roles where rolname = "+literal(r.Name)+")", func() { s.createRole(r) })
	}
	for _, r := range roles {
		for _, of := range r.MemberOf {
			s.when(fmt.Sprintf("not pg_has_role(%s, %s, 'member')", literal(r.Name), literal(of)), func() {
				s.line("    grant %s to %s;", quote(of), quote(r.Name))
			})
		}
	}
	s.line("\n-- A new role gets its password from the variable, or else psql asks: give the one that the sidecars have.")
	for _, name := range logins {
		s.when("not (select rolcanlogin from pg_roles where rolname = "+literal(name)+")", func() {
			if name != s.at.role || s.at.hasPassword {
				s.password(name)
			}
			s.line("    alter role %s login;", quote(name))
		})
	}
}

func (s *script) createRole(r pgcatalog.TemplateRole) {
	s.line("    begin;\n    create role %s%s;", quote(r.Name), r.Attributes)
	for _, setting := range r.Settings {
		// FROM CURRENT takes a list, such as search_path, without the quoting that SET would need.
		name, value, _ := strings.Cut(setting, "=")
		s.line(`    select current_setting(%s) as former, set_config(%[1]s, %s, true) \gset`, literal(name), literal(value))
		s.line("    alter role %s set %s from current;", quote(r.Name), quote(name))
		s.line(`    select set_config(%s, :'former', true) \gset`, literal(name))
	}
	s.line("    commit;")
}

// password has psql set a role's password. Without a terminal, \password would take the script's next two lines for the
// password and its repetition. They differ, so the script ends there.
func (s *script) password(role string) {
	s.line("    \\set given `test -n \"$%s\" && echo on || echo off`", variable("password", role))
	s.line(`    \if :given`)
	s.line("        \\set password `printenv %s`", variable("password", role))
	s.line(`        alter role %s password :'password';`, quote(role))
	s.line(`    \else`)
	s.line(`        \password %s`, quote(role))
	s.line(`    \endif`)
}

func (s *script) database() {
	database, role := quote(s.at.database), quote(s.at.role)
	s.line("\n-- The database, which must store and sort text as the home shard does.")
	s.when("not exists (select from pg_database where datname = "+literal(s.at.database)+")", func() {
		s.line("    create database %s owner %s template template0 %s;", database, quote(s.Owner), s.Locale)
	})
	conninfo := "dbname='" + strings.NewReplacer(`\`, `\\`, `'`, `\'`).Replace(s.at.database) + "'"
	s.line("select %s as database \\gset\n\\connect -reuse-previous=on :database\n\\encoding UTF8", literal(conninfo))
	s.line("set client_min_messages = warning;")
	s.line("grant connect, create on database %s to %s;", database, role)
	for _, e := range s.Extensions {
		if !strings.HasPrefix(e.Schema, "pg_") {
			s.line("create schema if not exists %s authorization %s;", quote(e.Schema), quote(e.SchemaOwner))
		}
		s.line("create extension if not exists %s schema %s cascade;", quote(e.Name), quote(e.Schema))
	}
	if len(s.cures) > 0 {
		s.line("\n-- What doctor has found in the shard. An empty database does not need it yet.")
		s.when("exists (select from pg_tables where schemaname !~ '^(pg_|information_schema$)')", func() {
			s.line("    %s", strings.Join(s.cures, "\n    "))
		})
	}
}

func (s *script) settings() {
	role := quote(s.at.role)
	s.line("\n-- To commit across shards.")
	s.when("current_setting('max_prepared_transactions') = '0'", func() {
		s.line("    %s", raiseSQL("max_prepared_transactions", "current_setting('max_connections')::int"))
	})
	s.when(fmt.Sprintf("current_setting('server_version_num')::int >= %d", followedFrom), func() {
		s.line(`    -- To move rows that have foreign keys or triggers.
    grant set on parameter session_replication_role to %s;
    -- To see writes that bypass ringside, without letting its replication slot fill the disk.
    alter role %[1]s replication;
    select 'alter system set wal_level = logical' where current_setting('wal_level') <> 'logical' \gexec
    select $$%s$$ where current_setting('max_slot_wal_keep_size') = '%s' \gexec
    %s
    %s`, role, limitSlots, unlimited,
			raiseSQL("max_replication_slots", "(select count(*) + 4 from pg_replication_slots)"),
			raiseSQL("max_wal_senders", "(select count(*) + 4 from pg_stat_replication)"))
	})
	s.line(`select pg_reload_conf() \gset

select exists (select from pg_file_settings f join pg_settings s using (name)
    where s.context = 'postmaster' and f.sourcefile like '%%.auto.conf' and f.setting <> s.setting
        and name in ('wal_level', 'max_prepared_transactions', 'max_replication_slots', 'max_wal_senders', 'max_connections')
) as due \gset
\if :due
    \echo 'Now restart PostgreSQL.'
\else
    \echo 'The server is ready, and needs no restart.'
\endif`)
}
