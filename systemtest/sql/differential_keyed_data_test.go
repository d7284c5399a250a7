package sql

import (
	"encoding/binary"
	"fmt"
	"math"
	"strings"

	"github.com/jackc/pgx/v5/pgtype"
)

// The tables and values of TestKeyedResultsAnswerAsOneServer.

// A likeTable has the columns id, k, ref, name, token and v, so that a statement fits any of them. No two rows have the
// same v, and each write gives its rows a new one.
type likeTable struct {
	name         string
	k, ref, text string // the types of k, ref and name
	more         string // the end of CREATE TABLE
}

var (
	// In these tables, equal values have the same text. spread is sharded, and copied is a reference table.
	// None has a collation: whether a conflict with blind is an error would depend on the plan.
	exactTables = []likeTable{
		{"parents", "int8", "int4", "text", ""},
		{"children", "int8", "int2 references parents on delete cascade on update set null", "varchar(4)", ""},
		{"wrapped", "amount", "int4", "word", ""},
		{"spread", "int8", "int4", "varchar", ""},
		{"copied", "int8", "int2", "text", ""},
		{"parts", "int8", "int4", "text", ` partition by range (id);
			create table low_parts (v int8, token uuid, name text, ref int4, k int8, id int not null);
			alter table parts attach partition low_parts for values from (minvalue) to (4);
			create table high_parts partition of parts default partition by hash (id);
			create table all_high_parts partition of high_parts for values with (modulus 1, remainder 0)`},
	}
	looseTables = []likeTable{
		{"padded", "numeric", "float8", "char(4)", ""},
		{"folded", "float8", "numeric(9,0)", "citext", ""},
		{"collated", "measure", "float4", "text collate blind", ""},
		{"wrapped_blind", "numeric(20,1)", "int4", "blind_word", ""},
	}
)

const likeTypes = `create extension citext;
create collation blind (provider = icu, locale = 'und-u-ks-level1', deterministic = false);
create domain whole as int8; create domain amount as whole; create domain measure as numeric;
create domain word as varchar(4); create domain blind_word as text collate blind;
create table canary (n int);`

// likeTriggers change a keyed value after the statement has set it, and write a second table.
const likeTriggers = `
create function lower_ref() returns trigger language plpgsql as 'begin new.ref = 1; return new; end';
create trigger z_lower_ref before update on wrapped for each row when (new.ref = 3) execute function lower_ref();
create function pass_on() returns trigger language plpgsql
	as 'begin update public.parts set k = old.k where id = old.id; return null; end';
create trigger pass_on after delete on wrapped for each row execute function pass_on()`

const likeColumns = "id, k, ref, name, token, v"

// definition also makes two views, in one of which k and ref have changed places.
func (table likeTable) definition() string {
	return fmt.Sprintf(`create table %[1]s (id int primary key, k %[2]s, ref %[3]s, name %[4]s, token uuid, v int8)%[5]s;
		create view some_%[1]s as select * from %[1]s where ref in (1, 2);
		create view crossed_%[1]s as select id, ref as k, k as ref, name, token, v from %[1]s;`,
		table.name, table.k, table.ref, table.text, table.more)
}

const (
	likeRows  = 9
	someToken = "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11"
)

// likeValues are what the rows have, as SQL. Some are equal in some types only.
var likeValues = map[string][]string{
	"id":    {"1", "2", "3", "4", "5", "6", "7", "8", "9"},
	"k":     {"1", "2", "1.0", "0", "-1", "9007199254740993", "3", "null"},
	"ref":   {"1", "2", "3", "1.00", "null"},
	"name":  {"'a'", "'A'", "'a '", "'á'", "''", "'1'", `'a,"\'`, "'NULL'", "null"},
	"token": {quoted(someToken), quoted(tokens.values[0]), quoted(tokens.values[1]), "null"},
}

// A spelling is a condition in which @ is a column, and $1 the argument, if it has one.
type spelling struct {
	condition string
	arguments []argument
}

func spelled(conditions string) (all []spelling) {
	for condition := range strings.SplitSeq(conditions, ";") {
		all = append(all, spelling{condition: strings.TrimSpace(condition)})
	}
	return all
}

func withText(condition string, oid uint32, value string) spelling {
	return spelling{condition, []argument{{oid, pgtype.TextFormatCode, []byte(value)}}}
}

func withBinary(condition string, oid uint32, value string) spelling {
	return spelling{condition, []argument{{oid, pgtype.BinaryFormatCode, []byte(value)}}}
}

// typedAs is an equality whose parameter has its type from an earlier use.
func typedAs(typ string) string { return "($1::" + typ + " is not null and @ = $1)" }

// bigEndian returns numbers of so many bytes each.
func bigEndian(size int, numbers ...uint64) (encoded string) {
	for _, n := range numbers {
		encoded += string(binary.BigEndian.AppendUint64(nil, n)[8-size:])
	}
	return encoded
}

var (
	numberSpellings = append(spelled(`@ = 1; 1 = @; @ = 01; @ = '01'; @ = ' +1 '; @ = 1.0; @ = 10e-1; @ = -1; @ = - -1;
		@ = '-0'; @ = -0.0; @ = 1.5; @ = 1.5::int; @ = 2.5::float8::int; @ = 0.6::numeric(1); @ = -1::int2; @ = int8 '2';
		@ = '12'::varchar(1)::int; @ = 1::amount; @ = 9007199254740993; @ = 9007199254740992;
		@ = 9007199254740992::float8; @ in (9007199254740992, 7::float8); @ in ('1.0', 2.5); @ in (1, null); @ in (2, id);
		@ = any('{01, "2"}'); @ = any('[0:0]={1}'); @ = any('{{1},{3}}'); @ = any(array[1.0, 2]); @ = any('{}');
		@ = any(array[0.6, 1.5]::int[]); @ = any(array[9007199254740992]::float8[]); @ = all('{}'); @ <> all('{1}');
		@ not in (1, 2); not (@ = 1); (@ = 1) is not true; @ is null; @ = null; @ is not distinct from null;
		@ is distinct from 1; nullif(@, 1) is null; @ between 1 and 2; @::text = '1'; @::char = '9'; -@ = 1;
		@::float8 = 9007199254740992; coalesce(@, 1) = 1; (@, 1) = (1, 1); @ = (select 1.0);
		@ in (values ('1e0'), (2.5)); @ = '1.5'::numeric::int; @ = 1.0::text::numeric; @ operator(pg_catalog.=) 2`),
		spelling{"@ = any('{" + strings.Repeat("7,", 40) + "1}')", nil},
		spelling{"@ in (" + manyNumbers + ", 1)", nil},
		spelling{"@ = $1", []argument{{}}},
		spelling{"@ in ($1, 9007199254740992)", []argument{{oid: pgtype.Float8OID}}}, // a NULL gives the list its type
		spelling{"($1::int is null or @ = $1)", []argument{{}}},
		withText("@ = $1", 0, " 01"), withText("@ = -$1", pgtype.Int4OID, "1"), withText("@ = any($1)", 0, "{+1,NULL}"),
		withText("@ = $1", pgtype.NumericOID, "1.00"), withText("@ = $1::int", pgtype.NumericOID, "1.5"),
		withText("@ = $1::int", pgtype.Float8OID, "2.5"), withText("@ = $1::int", pgtype.TextOID, "01"),
		withText("@ = $1", pgtype.Float8OID, "9007199254740992"), withText(typedAs("float8"), 0, "9007199254740992"),
		withText(typedAs("numeric"), 0, "1.0"), withText(typedAs("float4"), 0, "1.00000001"),
		withText("($1::float8 > 0 and @ = $1::int)", 0, "2.5"),
		withText("($1::float8[] is not null and @ = any($1))", 0, "{9007199254740992}"),
		withBinary("@ = $1", pgtype.Int2OID, bigEndian(2, math.MaxUint16)), withBinary("@ = $1", 0, bigEndian(8, 2)),
		withBinary("@ = $1", pgtype.NumericOID, bigEndian(2, 1, 0, 0, 2, 1)),
		withBinary("@ = $1", pgtype.NumericOID, bigEndian(2, 2, 0, 0, 0, 1, 5000)), // its scale cuts 1.5 to 1
		withBinary("@ = $1", pgtype.Float8OID, bigEndian(8, math.Float64bits(1))),
		withBinary(typedAs("float8"), 0, bigEndian(8, math.Float64bits(1))),
		withBinary(typedAs("numeric"), 0, bigEndian(2, 0, 0, 0, 2)), // 0.00 is as long as an int8
		withBinary("($1::text > '' and @ = $1::int)", 0, "0001"),
		withBinary("@ = any($1)", pgtype.Int4ArrayOID, bigEndian(4, 1, 0, pgtype.Int4OID, 2, 1, 4, 1, 4, 3)),
	)
	textSpellings = append(spelled(`@ = 'a'; @ = 'A'; @ = 'a '; @ = ''; @ = 'á'; @ = 'a,"\'; @ = E'\141'; @ = E'\u00e1';
		@ = E'\xc3\xa1'; @ = U&'\0061'; @ = U&'!0061' uescape '!'; @ = $$a$$; @ = N'a '; @ = 'a'`+"\n"+`' ';
		@ = 'a'::bpchar; @ = 'a '::char(3); @ = 'a '::bpchar::text; @ = 'ab'::char; @ = 'ab'::"char";
		@ = 'ab'::varchar(1); @ = 'a,"\x'::word; @ = 'a'::blind_word; @ = 'a'::citext; @ = 01::text; @ = '01'::int::text;
		@ = 'a' collate blind; @ collate blind = 'a'; @::citext = 'a'; @::bpchar = 'a'; @::varchar(1) = 'a'; @::text = 'a';
		@ in ('a', 'b'::bpchar); @ in ('a', 'b' collate blind); @ in ('A', 'á'); @ = any('{ a , "", "a,\"\\"}');
		@ = any('{a\ }'); @ = any('{a}'::bpchar[]); @ = any(array['ab']::varchar(1)[]); lower(@) = 'a'; @ is null;
		@ = 1e0::text; @ = 0.1e1::text; @ = '+1'::numeric::text; @ = 1.::text; @ in (select 'a' union select 'b'::bpchar)`),
		spelling{"@ = any(array[$1, 'a'])", []argument{{oid: pgtype.BPCharOID}}},
		withText("@ = $1", 0, "a"), withText("@ = $1", 0, ""), withBinary("@ = $1", 0, "á"),
		withText("@ = $1", pgtype.VarcharOID, "a "), withText("@ = $1", pgtype.BPCharOID, "a "),
		withText("@ = $1", pgtype.QCharOID, "ab"), withText("@ = $1::text", pgtype.Int4OID, "01"),
		withText(typedAs("bpchar"), 0, "a "), withText(typedAs("blind_word"), 0, "a"), withText(typedAs("citext"), 0, "a"),
		withText(typedAs(`"char"`), 0, "ab"), withText("($1 > 0 and @ = $1::text)", 0, "01"),
		withText("@ = any($1)", pgtype.BPCharArrayOID, `{"a "}`), withText("@ = any($1)", 0, `{A,"a "}`),
	)
	tokenSpellings = append(spelled(fmt.Sprintf(`@ = '%[1]s'; @ = '%[2]s'; @ = '{%[1]s}'; @ = '%[3]s';
		@ = '%[2]s'::text::uuid; @::text = '%[1]s'; @ = any('{%[3]s}'); @ <> '%[1]s'`,
		someToken, strings.ToUpper(someToken), strings.ReplaceAll(someToken, "-", ""))),
		withText("@ = $1", 0, strings.ToUpper(someToken)), withText("@ = $1::uuid", pgtype.TextOID, "{"+someToken+"}"),
		withBinary("@ = $1", 0, bigEndian(8, 0, 1)), withBinary("@ = $1", pgtype.UUIDOID, bigEndian(8, 0, 1)),
	)
	spellingsOf = map[string][]spelling{
		"k": numberSpellings, "ref": numberSpellings, "name": textSpellings, "token": tokenSpellings,
	}
)

// spellingsUnder has conditions on name to which a setting gives another meaning.
var spellingsUnder = []struct {
	setting   string
	spellings []spelling
}{
	{"array_nulls = off", append(spelled("@ = any('{NULL}')"), withText("@ = any($1)", 0, "{a,NULL}"))},
	{"transform_null_equals = on", spelled("@ = null; null = @")},
	{"client_encoding = latin1", append(spelled("@ = '\xe1'"), withText("@ = $1", 0, "\xe1"))},
}

// absentValues are in no row.
var absentValues = map[string]string{"k": "98", "ref": "98", "name": "'y'", "token": quoted(tokens.values[2])}

// manyNumbers are as many as one mention of a table may depend on.
const manyNumbers = "10,11,12,13,14,15,16,17,18,19,20,21,22,23,24,25,26,27,28,29,30,31,32,33,34,35,36,37,38,39,40,41"
