package pgcatalog

// CommitsSQL tells whether the statement $1, or a procedure that it may call, has COMMIT or ROLLBACK. A name stands for
// all procedures of that name. The bracket is for languages that commit by a function. The second column says that it
// also may notify: the statement does, or any function or rule of the database. 3036 is pg_notify.
const CommitsSQL = `with recursive reached (source) as (
	select $1::pg_catalog.text collate "C"
	union
	select p.prosrc from reached r,
		pg_catalog.regexp_matches(r.source,
			'[[:<:]]call[[:space:]]+(?:[^(.;]+[.][[:space:]]*)?(?:"([^"]+)"|([^[:space:](]+))', 'gi') m,
		pg_catalog.pg_proc p
	where p.proname = coalesce(m[1], pg_catalog.lower(m[2]))::pg_catalog.name and p.prokind = 'p'
)
select commits, commits and ($1::pg_catalog.text collate "C" ~* 'notify'
	or exists (select from pg_catalog.pg_proc p where p.oid >= 16384
		and p.pronamespace is distinct from pg_catalog.to_regnamespace('ringside')
		and pg_catalog.concat(p.prosrc, p.prosqlbody) collate "C" ~* 'notify|:funcid 3036 ')
	or exists (select from pg_catalog.pg_rewrite w where w.oid >= 16384 and w.ev_type <> '1'
		and w.ev_action::pg_catalog.text collate "C" ~ 'NOTIFY|:funcid 3036 '))
from (select exists (select from reached
	where source ~* '(commit|rollback)[[:space:]]*([;(]|and[[:space:]]+(no|chain))') offset 0) c (commits)`
