package pgcatalog

// This file recognizes the defaults whose values never repeat, by their stored trees. pg_get_expr would be plainer,
// but it hides implicit casts.

const (
	anyConstant = `\{CONST [^{]*`
	// keepingNode begins an expression that keeps random values apart: a conversion; bpchar or varchar with a length,
	// lower, upper, encode, replace or md5; or || with a constant.
	keepingNode = `\{(?:COERCEVIAIO|RELABELTYPE|COERCETODOMAIN) :arg ` +
		`|\{FUNCEXPR :funcid (?:668|669|870|871|1946|2087|2311) [^{]*` +
		`|\{OPEXPR :opno \d+ :opfuncid (?:1258|2003|2004) [^{]*(?:` + anyConstant + `)?`
	// oneCall matches a call with constant arguments inside such expressions, and captures the function's OID.
	oneCall = `^(?:` + keepingNode + `)*\{FUNCEXPR :funcid (\d+) [^{]*(?:` + anyConstant + `)*$`

	integerOf    = `:consttype 23 [^{]*\[ `
	explicitCast = `\{CONST :consttype 16 [^{]*\[ (?!0 0 0 0 0 0 0 0 )`
	// losesBits matches a NULL, fewer than 16 random bytes, and a cast that may cut the value: to fewer than the 36
	// characters of a UUID, which is a modifier of 40, or beside a concatenation.
	losesBits = `:constisnull true|` + integerOf + `(?:\d|1[0-5]) 0 0 0 ` +
		`|` + integerOf + `[1-3]\d 0 0 0 [^{]*` + explicitCast + `|\{OPEXPR .*` + explicitCast
)

// generatesSQL is the condition that the function p gives random values. Those of extensions are known by their
// compiled code, since a user's function may have the same name.
const generatesSQL = `p.oid < 16384 and p.proname in ('gen_random_uuid', 'uuidv4', 'uuidv7')
	or p.prolang = 13 and (substring(p.probin from '[^/]*$'), p.prosrc) in (
		('uuid-ossp', 'uuid_generate_v4'), ('uuid-ossp', 'uuid_generate_v1mc'),
		('pgcrypto', 'pg_random_uuid'), ('pgcrypto', 'pg_random_bytes'))`

// callsGeneratorSQL gives a pattern for the trees that call such a function at all. It spares most defaults the
// capturing match of oneCall, which would take a third of the time of a description.
const callsGeneratorSQL = `select ':funcid (?:' || string_agg(p.oid::text, '|') || ') ' from pg_proc p
	where ` + generatesSQL

// RandomDefaultSQL returns the condition that a default gives random values which never repeat, on whichever shard.
// tree is an expression for its stored tree, such as pg_attrdef.adbin, and may be NULL. The condition needs pg_catalog
// first in the search path.
func RandomDefaultSQL(tree string) string {
	text := `(` + tree + `)::text collate "C"`
	return `case when (` + text + ` ~ (` + callsGeneratorSQL + `)) is not true then false
		when exists (select from pg_proc p
			where p.oid = (select (regexp_match(` + text + `, $re$` + oneCall + `$re$))[1]::oid) and (` + generatesSQL + `))
		then ` + text + ` !~ $re$` + losesBits + `$re$ else false end`
}
