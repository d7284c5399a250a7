package sql

import (
	"go/ast"
	"go/parser"
	"go/token"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"ringside/internal/rig"
)

// routerSchema has the tables that the tests of package plan imagine.
const routerSchema = `
create table users (id bigserial primary key, name text, boss bigint);
create table orders (id bigserial, tenant bigint, total bigint, primary key (tenant, id));
create table items (tenant bigint, order_id bigserial, price bigint, primary key (tenant, order_id));
create table labels (name text primary key, color text);
create table invoices (id bigserial primary key, tenant bigint not null);
create table notes (id bigserial primary key, body text);
create view user_view as table users;
create view note_view as table notes;
create function count_users() returns bigint language sql as 'select count(*) from users';
create function count_notes() returns bigint language sql as 'select count(*) from notes';
create function twice(bigint) returns bigint immutable language sql as 'select 2 * $1';
insert into users select i, 'x', 1 from generate_series(2, 7) i;
insert into orders select i, i % 8, i from generate_series(10, 25) i`

// Promises P10 and P11 for every form in which a driver may send a statement.
func TestEveryFormOfAStatementHasTheSameVerdict(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	rig.Busy(t)
	c := start(t, plan{
		shards: 2, defaultLimits: true, config: "invalidation: off", settings: map[string]string{"jit": "off"},
	})
	fixture := stringsInSource(t, "internal/sql/plan/scatter/fixture_test.go")
	plannerSchema := fixture[slices.IndexFunc(fixture, func(s string) bool { return strings.Contains(s, "create table") })]
	plannerSchema, _, _ = strings.Cut(plannerSchema, "create schema ringside")
	for name, sql := range map[string]string{
		"router": routerSchema, "writes": writesSchema,
		"planner": plannerSchema + "alter table events add primary key (tenant, day)",
	} {
		for shard := range c.shards {
			direct := connect(t, c.direct(shard, "app"))
			direct.exec("create schema " + name + "; set search_path = " + name + ";" + sql)
			if shard > 0 {
				direct.exec("truncate " + direct.exec("select string_agg(tablename, ',') from pg_tables where schemaname = $1", name))
			}
		}
	}
	for _, command := range []string{
		"shard router.users planner.users writes.members --by id",
		"shard router.orders router.items router.invoices planner.orders planner.items planner.events writes.posts --by tenant",
		"shard router.labels --by name", "shard planner.labels --by code", "reference planner.regions writes.kinds",
	} {
		c.First().MustRun(strings.Fields("table " + command + " --wait")...)
	}
	t.Run("the router's tests", func(t *testing.T) {
		trySourceFile(c.handle(t), "router", "internal/sql/plan/route_test.go")
	})
	t.Run("the planner's tests", func(t *testing.T) {
		trySourceFile(c.handle(t), "planner", "internal/sql/plan/scatter/queries_test.go")
	})
	t.Run("generated writes", func(t *testing.T) { tryGeneratedWrites(c.handle(t)) })
}

// stringsInSource returns the string constants of a Go file, so that a case which is added there also runs here.
func stringsInSource(t testing.TB, path string) (all []string) {
	file, err := parser.ParseFile(token.NewFileSet(), filepath.Join(rig.Root(t), path), nil, 0)
	rig.Must(t, err)
	for n := range ast.Preorder(file) {
		if constant, ok := n.(*ast.BasicLit); ok && constant.Kind == token.STRING {
			text, err := strconv.Unquote(constant.Value)
			rig.Must(t, err)
			all = append(all, text)
		}
	}
	return all
}

// trySourceFile sends the statements of a unit test through the endpoint, with their tables in the given schema.
func trySourceFile(c *cluster, schema, path string) {
	option := "&search_path=" + schema
	app, server := connect(c, c.endpoint()+option), connect(c, c.direct(0, "app")+option)
	if schema == "router" {
		app.exec("select setval('users_id_seq', 1000)")
	}
	adapt := strings.NewReplacer("public.", schema+".", `"public".`, schema+".",
		"$1", "'7'", "$2", "'8'", "$3", "'7'", "$4", "'{7,8}'", "$9", "null", "%s", "(select max(id) from users)",
		"n + 1 from users", "n + 1 from users where n < 3") // that recursion would not end
	expectation := regexp.MustCompile(`(?m)^.*? \| `) // begins each line of the router's tables
	var answered, refused, failed int
	for _, text := range stringsInSource(c, path) {
		for _, sql := range expectation.Split(adapt.Replace(text), -1) {
			switch verdict := (formTrial{client: app}).sameVerdicts(server, sql); {
			case verdict == "":
			case verdict == "0A000":
				refused++
			case verdict[0] <= '9':
				failed++
			default:
				answered++
			}
		}
	}
	c.Logf("%d answered, %d refused, %d failed alike", answered, refused, failed)
	if answered < 80 || refused < 10 || failed > answered/2 {
		c.Errorf("too few statements of %s were found, or fit the schema", path)
	}
}
