package doctor

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"ringside/internal/pgcatalog"
)

// slotKeepMB is the max_slot_wal_keep_size that the script sets. The services' forms take a number without a unit.
const slotKeepMB = 10240

// amazon names the service that gives the right to replicate by a role, amazonReplication.
const amazon, amazonReplication = "RDS", "rds_replication"

// operator names the service under which ALTER SYSTEM would not reach the standbys.
const operator = "CloudNativePG"

// service is a way in which a server is run, with its own place and words for settings.
type service struct {
	name    string
	sign    string // an SQL condition that holds on its servers
	place   string // where settings are made
	logical string // stands for wal_level = logical
	fixed   string // a setting that it lets nobody change; empty: none
}

// services ends with the one that fits every server. A dump can bring a vendor's role to any server, so the role
// counts only where psql runs as no superuser.
func services() []service {
	const logical = "wal_level = logical"
	hasRole := func(name string) string { return "not :'super' and " + roleWhere(name) }
	return []service{
		{name: amazon, sign: hasRole(amazonReplication), logical: "rds.logical_replication = 1",
			place: "the DB parameter group (Aurora: the DB cluster parameter group)"},
		{name: "Cloud SQL", sign: hasRole("cloudsqlsuperuser"), logical: "cloudsql.logical_decoding = on",
			place: "the instance's database flags"},
		{name: "Azure", sign: hasRole("azure_pg_admin"), logical: logical, fixed: "max_slot_wal_keep_size",
			place: "the server parameters"},
		{name: operator, sign: "current_setting('cnpg.config_sha256', true) is not null", logical: logical,
			place: "the Cluster's spec.postgresql.parameters"},
		{sign: "true", logical: logical, place: "postgresql.conf, or wherever the server's settings are made"},
	}
}

// identify has psql find out where it runs, and as whom.
func (s *script) identify() {
	s.section("Who runs this, and on which service.")
	s.line(`select current_setting('is_superuser') as super,
    current_setting('server_version_num')::int >= %d as modern,
    current_setting('server_version_num')::int >= %d as options \gset`, followedFrom, pgcatalog.MembershipOptionsFrom)
	var rows []string
	for i, v := range services() {
		rows = append(rows, fmt.Sprintf("(%d, %s,\n        %s, %s, %s, %s)", i, v.sign,
			literal(v.name), literal(v.place), literal(v.logical), literal(v.fixed)))
	}
	s.line(`select service, place, logical, fixed from (values
    %s
) s (rank, here, service, place, logical, fixed) where here order by rank limit 1 \gset`, strings.Join(rows, ",\n    "))
}

// wantedSettings returns rows for VALUES: a setting's name, its value, and whether the server lacks that.
func (s *script) wantedSettings() []string {
	rows := []string{
		"('wal_level', 'logical', :'modern' and current_setting('wal_level') <> 'logical')",
		fmt.Sprintf("('max_slot_wal_keep_size', '%d', :'modern' and current_setting('max_slot_wal_keep_size') = '%s')",
			slotKeepMB, unlimited),
	}
	least := map[string]string{
		"max_replication_slots": "(select count(*) + 4 from pg_replication_slots)",
		"max_wal_senders":       "(select count(*) + 4 from pg_stat_replication)",
	}
	for name, value := range s.floors {
		if other := least[name]; other != "" {
			least[name] = fmt.Sprintf("greatest(%d, %s)", value, other)
		} else {
			least[name] = fmt.Sprint(value)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(least)) {
		const row = "('%s', %s::text,\n        current_setting('%[1]s')::int < %[2]s)"
		rows = append(rows, fmt.Sprintf(row, name, least[name]))
	}
	if s.sharding {
		rows = append(rows, "('max_prepared_transactions', current_setting('max_connections'),\n"+
			"        current_setting('max_prepared_transactions') = '0')")
	}
	return rows
}

// settings leaves in psql's variable wanted those that the server lacks, and in made those that ALTER SYSTEM has made.
// A read-only postgresql.auto.conf shows only by the error of that statement.
func (s *script) settings() {
	s.section("The settings that the server lacks. ALTER SYSTEM makes them where it may.")
	s.line(`select coalesce(jsonb_object_agg(name, value), '{}') as wanted from (values
    %s
) s (name, value, lacking) where lacking and name <> :'fixed' \gset`, strings.Join(s.wantedSettings(), ",\n    "))
	s.branch("modern", func() {
		s.line(`\set permitted %s`, psqlArgument("has_parameter_privilege(key, 'alter system')"))
	}, func() {
		s.line(`\set permitted :'super'`)
	})
	s.line(`select coalesce(jsonb_object_agg(key, value), '{}') as made from jsonb_each(:'wanted')
where :permitted and :'service' <> %s
    and current_setting('allow_alter_system', true) is distinct from 'off' \gset`, literal(operator))
	s.try(`select format('alter system set %s = %L', key, value) from jsonb_each_text(:'made') \gexec`)
	s.branch("ERROR", func() { s.line(`\set made '{}'`) }, nil)
	s.when(":'made' <> '{}'", func() {
		s.try(`select pg_reload_conf() \gset`)
		s.branch("ERROR", func() { s.leave(reload) }, nil)
	})
}

// verdict has psql print what is left to do.
func (s *script) verdict() {
	s.section("What is left to do.")
	s.line(`select coalesce(string_agg(
        E'\n    ' || case key when 'wal_level' then :'logical' else key || ' = ' || value end, ''
        order by key desc) filter (where not :'made'::jsonb ? key), '') as unmade,
    coalesce(bool_or(p.context = 'postmaster'), false) as restart
from jsonb_each_text(:'wanted') join pg_settings p on p.name = key \gset`)
	s.when(":'unmade' <> ''", func() {
		s.line(`\set text 'Set these in ' :place ':' :unmade`)
		s.line(`\echo :text`)
	})
	s.when(":'refused' <> ''", func() {
		s.line(`\set text 'The server has refused these. Have a superuser or the provider run them:' :refused`)
		s.line(`\echo :text`)
	})
	s.branch("unseen", func() {
		s.line(`\echo 'The database is missing or closed to this role, so its extensions and grants were not checked.'`)
	}, nil)
	s.line(`select :'unmade' = '' and :'refused' = '' and not :'unseen' as done \gset`)
	say := func(text string) func() { return func() { s.line(`\echo '%s'`, text) } }
	s.branch("done", func() {
		s.branch("restart", say("Now restart PostgreSQL."), say("The server is ready, and needs no restart."))
	}, func() {
		s.branch("restart", say("Then restart PostgreSQL, and run this script again."),
			say("Then run this script again."))
	})
}
