package pgcatalog

// FunctionDigestsSQL gives a digest of each function of a user, with spaces between them. Equal definitions have equal
// digests on all shards, since the OIDs of users' objects, which have five digits or more, are left out of parsed text.
const FunctionDigestsSQL = `select coalesce(string_agg(hashtextextended(concat_ws(' ', n.nspname, p.proname, p.provolatile,
	p.prosrc, regexp_replace(concat(p.prosqlbody, p.proargdefaults) collate "C", '[0-9]{5,}', '', 'g')), 0)::text, ' '), '')
from pg_proc p join pg_namespace n on n.oid = p.pronamespace
where p.oid >= 16384 and n.nspname <> 'ringside' and n.nspname !~ '^pg_temp_'`
