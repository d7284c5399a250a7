package sql

// The changes of TestCachedResultsAnswerAsOneServer.

// changingSchema is added to the samples. Its tables are home tables. The role other may read what is in public.
const changingSchema = `create table canary (n int);
create table drafts (id int primary key, body text, at timestamptz, span interval, ratio float8, raw bytea);
insert into drafts values (1, 'one', '2024-03-10 23:30+00', '1 day 2 hours', 0.1, 'ab'), (2, 'two', null, null, 1e-7, '');
create table links (draft int references drafts on delete cascade, tag text);
insert into links values (1, 'a'), (1, 'b'), (2, 'a');
create table spare_links (draft int, tag text);
insert into spare_links values (2, 'z');
create view tagged as select draft, tag from links;
create view tag_counts as select tag, count(*) from tagged group by tag;
create table visits (day int, n int) partition by range (day);
create table early_visits partition of visits for values from (0) to (10);
insert into visits values (1, 1);
create function weight(int) returns int immutable language sql as 'select $1 * 2';
create function link_count() returns int8 stable language sql as 'select count(*) from public.links';
create function add_link() returns int language sql as 'insert into public.links values (2, ''f'') returning draft';
create function log_draft() returns trigger language plpgsql
	as 'begin insert into public.visits values (2, new.id); return null; end';
create trigger log_draft after update on drafts for each row execute function log_draft();
create schema private;
create table private.drafts (id int, body text, secret text);
insert into private.drafts values (7, 'private', 'x');
grant select on all tables in schema public to other`

// sampleKeys has every table that the queries read. Readers must ignore the columns n, f8 and cost, for their types.
var sampleKeys = []tableKey{
	{"tenants", "id,name,home", "id = 1"}, {"facts", "hits,tenant,n,f8", "tenant = 1"},
	{"remarks", "stars,tenant,body,cost", "tenant = 1"}, {"vacant", "tenant,v", "v = 1"},
	{"labels", "code,weight,title", "code = 'a'"}, {"regions", "id,label", "id = 1"}, {"notes", "id", "id = 1"},
	{"drafts", "id,body", "id = 1"}, {"links", "draft,tag", "draft = 1"}, {"spare_links", "draft,tag", "draft = 1"},
	{"visits", "day,n", "day = 1"}, {"private.drafts", "id", "id = 1"},
}

// changingSettings are those that the generated queries can bear.
var changingSettings = []string{
	"set timezone = 'America/Los_Angeles'", "set timezone = 'Asia/Tokyo'", "reset timezone",
	"set datestyle = 'German'", "set datestyle = 'SQL, DMY'", "reset datestyle",
	"set intervalstyle = iso_8601", "set extra_float_digits = -3", "set search_path = private, public", "reset all",
}

// A changeScript is some steps that change the answers of its queries, and leave the schema and rights as they were.
type changeScript struct {
	queries, steps []string
	settings       bool // the steps are one reader's; else the owner's
}

func queriesOf(sql ...string) []string { return sql }

const (
	draftTags  = "select d.id, d.body, l.tag from drafts d join links l on l.draft = d.id"
	firstLinks = "select * from links where draft = 1"
	visitTotal = "select count(*), sum(n) from visits"
	factTotal  = "select count(*), sum(f.hits), max(t.name) from facts f join tenants t on t.id = f.tenant"
)

var changeScripts = []changeScript{
	// Writes.
	{queries: queriesOf(draftTags, firstLinks, "select id, link_count() from drafts"), steps: []string{
		"insert into links values (2, 'c')", "select add_link()",
		"with gone as (delete from links where tag = 'f' returning 1) select count(*) from gone",
		"insert into drafts (id) values (3); insert into links values (3, 'd')", "delete from drafts where id = 3",
		"truncate links", "insert into links values (1, 'a'), (1, 'b'), (2, 'a')",
	}},
	{queries: queriesOf(visitTotal, "select count(*) from early_visits"), steps: []string{
		"insert into early_visits values (3, 3)", "insert into visits values (4, 4)",
		"update drafts set body = body || '!' where id = 1", "do 'begin delete from visits where day = 2; end'",
	}},
	{queries: queriesOf("select count(*), sum(g.rate) from facts f join regions g on g.id = f.region"), steps: []string{
		"update regions set rate = 2 where id < 3", "update facts set region = 1 where id % 9 = 0",
	}},
	{queries: queriesOf("select count(*), sum(stars) from remarks"), steps: []string{
		"update late_remarks set stars = 1 where id % 2 = 0",
		"begin; update remarks set stars = 2 where id < 9; savepoint s; delete from remarks; rollback to s; commit",
	}},

	// DDL.
	{queries: queriesOf("select * from tag_counts"), steps: []string{
		"create or replace view tagged as select draft, tag from spare_links", "insert into spare_links values (1, 'y')",
		"create or replace view tagged as select draft, tag from links", "insert into links values (1, 'e')",
	}},
	{queries: queriesOf("select * from spare_links", "select * from spare_links where draft = 2"), steps: []string{
		"alter table spare_links add extra int default 7", "alter table spare_links rename extra to more",
		"alter table spare_links alter more type text using more || 'x'", "alter table spare_links drop more",
	}},
	{queries: queriesOf("select * from links", firstLinks), steps: []string{
		"alter table links rename to was; alter table spare_links rename to links", "insert into links values (1, 'x')",
		"alter table links rename to spare_links; alter table was rename to links", "insert into links values (1, 'w')",
	}},
	{queries: queriesOf("select * from spare_links", "select * from spare_links where draft = 2"), steps: []string{
		"drop table spare_links",
		"create table spare_links (draft int, tag text); grant select on spare_links to other",
		"insert into spare_links values (2, 'z')",
		"alter table spare_links disable trigger user", "insert into spare_links values (2, 'v')",
		"alter table spare_links enable trigger user",
	}},
	{queries: queriesOf(visitTotal, visitTotal+" where day in (11, 12)"), steps: []string{
		"create table late_visits (day int, n int); insert into late_visits values (11, 11)",
		"alter table visits attach partition late_visits for values from (10) to (20)",
		"insert into late_visits values (12, 12)", "alter table visits detach partition late_visits",
		"drop table late_visits",
	}},
	{queries: queriesOf("select id, weight(id) from drafts"), steps: []string{
		"create or replace function weight(int) returns int immutable language sql as 'select $1 * 3'",
	}},
	{queries: queriesOf("select tier, count(*) from tenants group by tier"), steps: []string{
		"alter type mood rename value 'ok' to 'fine'", "alter type mood rename value 'fine' to 'ok'",
	}},
	{queries: queriesOf("select tag from links", firstLinks), steps: []string{
		"create table more_links () inherits (links)", "insert into more_links values (1, 'u')", "drop table more_links",
	}},
	// A keyed column gets another type, another collation, or the name of another.
	{queries: queriesOf("select * from spare_links where draft = 2", "select * from spare_links where tag = 'q'"), steps: []string{
		"alter table spare_links alter draft type numeric, alter tag type char(2)", "insert into spare_links values (2.0, 'q ')",
		"create collation blind (provider = icu, locale = 'und-u-ks-level1', deterministic = false)",
		"alter table spare_links alter draft type int, alter tag type text collate blind",
		"insert into spare_links values (2, 'Q')", "alter table spare_links alter tag type text; drop collation blind",
	}},
	{queries: queriesOf("select * from spare_links where draft = 2", "select * from spare_links where tag = 'q'"), steps: []string{
		"alter table spare_links rename draft to was", "insert into spare_links values (2, 'q')",
		"alter table spare_links add draft int8 default 2", "insert into spare_links values (1, 'q')",
		"alter table spare_links drop draft; alter table spare_links rename was to draft", "delete from spare_links where tag = 'q'",
	}},

	// Rights.
	{queries: queriesOf(factTotal), steps: []string{"revoke select on facts from other", "grant select on facts to other"}},
	{queries: queriesOf("select id from drafts", draftTags), steps: []string{
		"revoke select on drafts from other; grant select (id, body) on drafts to other",
		"revoke select (body) on drafts from other", "revoke select (id) on drafts from other",
		"grant select on drafts to other",
	}},
	{queries: queriesOf(draftTags), steps: []string{
		"revoke select on links from other; grant select on links to readers", "grant readers to other",
		"revoke readers from other", "grant select on links to public", "revoke select on links from public, readers",
		"grant select on links to other",
	}},
	{queries: queriesOf("select * from private.drafts"), steps: []string{
		"grant select on private.drafts to other; grant usage on schema private to other",
		"revoke usage on schema private from other", "revoke select on private.drafts from other",
	}},
	{queries: queriesOf("select * from tag_counts"), steps: []string{
		"revoke select on tag_counts from other", "grant select on tag_counts to other",
		"revoke select on links from app", "grant select on links to app",
	}},
	{queries: queriesOf("select id, weight(id) from drafts"), steps: []string{
		"revoke execute on function weight from public", "grant execute on function weight to public",
	}},
	{queries: queriesOf("select id, body from drafts"), steps: []string{
		"create policy later on drafts using (id > 1); alter table drafts enable row level security",
		"alter policy later on drafts using (id < 2)",
		"alter table drafts disable row level security; drop policy later on drafts",
	}},

	// Settings.
	{settings: true, queries: queriesOf(
		"select at, at::date, span, ratio, raw from drafts", "select count(*) from drafts where at < '03/11/2024'",
	), steps: []string{
		"set timezone = 'Asia/Tokyo'", "set datestyle = 'SQL, DMY'", "set intervalstyle = sql_standard",
		"set extra_float_digits = -14", "set bytea_output = escape", "reset all",
	}},
	{settings: true, queries: queriesOf("select id, body from drafts"), steps: []string{
		"set search_path = private, public", "set role other", "reset role", "reset search_path",
		"create temporary table drafts (id int, body text)", "drop table pg_temp.drafts",
	}},
	{settings: true, queries: queriesOf("select * from private.drafts", "select id, current_user from drafts"), steps: []string{
		"set role other", "reset role", "select set_config('role', 'other', false)", "set role none",
	}},
	{settings: true, queries: queriesOf(
		"select id from drafts where id::text > coalesce(current_setting('app.floor', true), '')",
		"select count(*) from drafts where at = null",
	), steps: []string{"set app.floor = '1'", "set transform_null_equals = on", "set app.floor = '2'", "reset all"}},
}
