package pgcatalog

// This file reads the settings that may shape the answer to a cacheable statement: built-in ones, and those that an
// extension's code may read.

// profileNamesSQL is an array with the built-in ones of ProfileSQL's digest, and shapingNamesSQL has all built-in ones.
const (
	profileNamesSQL = `'{DateStyle,IntervalStyle,timezone_abbreviations,extra_float_digits,bytea_output,xmlbinary,
	xmloption,client_encoding,lc_monetary,lc_numeric,lc_time,default_text_search_config,standard_conforming_strings,
	backslash_quote,escape_string_warning,client_min_messages,array_nulls,transform_null_equals,
	quote_all_identifiers}'::pg_catalog.text[]`
	shapingNamesSQL = profileNamesSQL + ` || '{TimeZone,restrict_nonsystem_relation_kind}'`
)

// ComputedSetting stands for the settings whose names a function computes.
const ComputedSetting = "*"

// extensionSettingsSQL defines two relations. registered has the rows of pg_settings of the extensions' libraries, and
// of further modules that the session has loaded. named has the custom settings that their other functions read.
//
// A server lists a library's settings only in a session that has loaded it. Unlike LOAD, the validator of a compiled
// function does that for any role, and it does not run the function.
const extensionSettingsSQL = `code as materialized (
	select x.extname, p.oid, p.prolang, p.probin, p.prosrc,
		p.provolatile = 'i' or p.prorettype = 'pg_catalog.index_am_handler'::pg_catalog.regtype as reachable
	from pg_catalog.pg_extension x
	join pg_catalog.pg_depend e on (e.refclassid, e.refobjid, e.deptype) = (x.tableoid, x.oid, 'e')
	join pg_catalog.pg_proc p on (p.tableoid, p.oid) = (e.classid, e.objid)
), library as materialized (
	select c.extname, pg_catalog.fmgr_c_validator(pg_catalog.min(c.oid)) is null as loaded from code c
	where c.probin is not null and c.reachable and pg_catalog.has_function_privilege(c.oid, 'execute')
		and pg_catalog.has_language_privilege(c.prolang, 'usage')
	group by c.extname, c.probin
), registered as (
	select pg_catalog.lower(s.name) as name, s.setting, s.reset_val, s.boot_val from pg_catalog.pg_settings s
	where (select pg_catalog.count(l.loaded) from library l) > 0 and pg_catalog.strpos(s.name, '.') > 0
		and (s.context = 'user' or pg_catalog.split_part(s.name, '.', 1) in (select l.extname from library l))
), named as (
	select coalesce(pg_catalog.lower(m[1]), '` + ComputedSetting + `') as name,
		coalesce(pg_catalog.current_setting(m[1], true), '') as setting
	from code c, pg_catalog.regexp_matches(c.prosrc,
		'current_setting[[:space:]]*[(][[:space:]]*(?:''([[:alnum:]_.]+)''(?:::text)?[[:space:]]*[,)])?', 'gi') m
	where c.probin is null and (pg_catalog.strpos(m[1], '.') > 0 or m[1] is null and c.reachable)
)`

// settingsObjectSQL makes a JSON object of the rows of s, in UTF-8 and in one line.
const settingsObjectSQL = `pg_catalog.convert_to(
	pg_catalog.json_object_agg(s.name, s.value order by s.name)::pg_catalog.text, 'UTF8')`

// ShapingSettingsSQL gives a JSON object with a session's values. Unlike ProfileSQL, it has no OID and no row version,
// so it is the same on all shards.
const ShapingSettingsSQL = `with ` + extensionSettingsSQL + `
select ` + settingsObjectSQL + ` from (
	values ('role', current_user::pg_catalog.text), ('search_path', pg_catalog.current_schemas(false)::pg_catalog.text)
	union select name, pg_catalog.current_setting(name, true) from pg_catalog.unnest(` + shapingNamesSQL + `) name
	union select r.name, r.setting from registered r
	union select n.name, n.setting from named n
) s(name, value) where s.value is not null`

// ConfiguredSettingsSQL gives a JSON object with the values that the server's configuration gives a session. It has a
// custom setting only if that differs from its default.
const ConfiguredSettingsSQL = `with ` + extensionSettingsSQL + `
select ` + settingsObjectSQL + ` from (
	select b.name, b.reset_val from pg_catalog.pg_settings b where b.name = any (` + shapingNamesSQL + `)
	union select r.name, r.reset_val from registered r where r.reset_val is distinct from r.boot_val
	union select n.name, n.setting from named n where n.setting <> ''
) s(name, value) where s.value is not null`
