package pgcatalog

// shapingNamesSQL is an array with the names of built-in settings that shape an answer.
const shapingNamesSQL = `'{DateStyle,IntervalStyle,timezone_abbreviations,extra_float_digits,bytea_output,xmlbinary,
	xmloption,client_encoding,lc_monetary,lc_numeric,lc_time,default_text_search_config,standard_conforming_strings,
	backslash_quote,escape_string_warning,client_min_messages,array_nulls,transform_null_equals,
	quote_all_identifiers}'::pg_catalog.text[]`

// ComputedSetting is the key in ShapingSettingsSQL that stands for settings whose names a function computes.
const ComputedSetting = "*"

// ShapingSettingsSQL gives a JSON object, in UTF-8 and in one line, with a session's values of the settings that may
// shape the answer to a cacheable statement: built-in ones, and those that an extension's code may read. It may have
// further ones, of modules that only this session has loaded. Unlike ProfileSQL, it has no OID and no row version, so
// it is the same on all shards.
//
// A server lists a library's settings only in a session that has loaded it. Unlike LOAD, the validator of a compiled
// function does that for any role, and it does not run the function.
const ShapingSettingsSQL = `with code as materialized (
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
)
select pg_catalog.convert_to(pg_catalog.json_object_agg(s.name, s.value order by s.name)::pg_catalog.text, 'UTF8') from (
	values ('role', current_user::pg_catalog.text), ('search_path', pg_catalog.current_schemas(false)::pg_catalog.text)
	union
	select name, pg_catalog.current_setting(name, true)
	from pg_catalog.unnest(` + shapingNamesSQL + ` || '{TimeZone,restrict_nonsystem_relation_kind}') name
	union
	select pg_catalog.lower(s.name), s.setting from pg_catalog.pg_settings s
	where (select pg_catalog.count(l.loaded) from library l) > 0 and pg_catalog.strpos(s.name, '.') > 0
		and (s.context = 'user' or pg_catalog.split_part(s.name, '.', 1) in (select l.extname from library l))
	union
	select coalesce(pg_catalog.lower(m[1]), '` + ComputedSetting + `'), coalesce(pg_catalog.current_setting(m[1], true), '')
	from code c, pg_catalog.regexp_matches(c.prosrc,
		'current_setting[[:space:]]*[(][[:space:]]*(?:''([[:alnum:]_.]+)''(?:::text)?[[:space:]]*[,)])?', 'gi') m
	where c.probin is null and (pg_catalog.strpos(m[1], '.') > 0 or m[1] is null and c.reachable)
) s(name, value) where s.value is not null`
