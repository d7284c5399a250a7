package lint

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"maps"
	"os"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// TestFewPackagesQueryTheSystemCatalogs keeps the knowledge of a database's schema in few places.
func TestFewPackagesQueryTheSystemCatalogs(t *testing.T) {
	allowed := map[string]string{
		"internal/pgcatalog":               "it has the descriptions, and the statements for a client's own session",
		"internal/pgpool":                  "it reads roles and databases to admit and end sessions",
		"shard":                            "its exported statements are released",
		"shard/origin":                     "it installs the schema ringside, whose functions check tables under their locks",
		"shard/mover":                      "it checks tables under their locks, also on a database that is no shard yet",
		"shard/cdc":                        "it keeps the publication in line with the tables",
		"sidecar/pgwire/internal/ddl":      "a migration must read its own session",
		"cmd/ringside/internal/uninstall":  "it finds what any release has installed, without a sidecar",
		"cmd/ringside/internal/schemacopy": "it compares two servers before one of them is a shard",
	}
	// These files have the text of such a query, and ringside reads no answer to it.
	maps.Copy(allowed, map[string]string{
		"cmd/ringside/internal/doctor/scriptconditions.go": "it prints a script for psql",
		"cmd/ringside/internal/doctor/mainpath.go":         "it prints queries as advice",
		"internal/sql/plan/typelookup.go":                  "it rewrites a client's own query of pg_type",
	})
	unused := maps.Clone(allowed)
	for _, name := range productSources(t) {
		catalogs := catalogsIn(sqlOf(t, name))
		if len(catalogs) == 0 {
			continue
		}
		if allowed[name] == "" && allowed[packageOf(name)] == "" {
			t.Errorf("%s queries %v: use a description of internal/pgcatalog, or put the statement there", name, catalogs)
		}
		delete(unused, name)
		delete(unused, packageOf(name))
	}
	for name := range unused {
		t.Errorf("%s queries no system catalog: remove its exception", name)
	}
}

func TestQueriesOfCatalogsAreFound(t *testing.T) {
	for sql, want := range map[string]string{
		"select from pg_class":                                   "pg_class",
		"SELECT FROM t JOIN\n\tpg_catalog.pg_statistic s":        "pg_statistic",
		"select from pg_locks, pg_roles, pg_type t":              "pg_roles pg_type",
		"table information_schema.columns":                       "information_schema.columns",
		"select 1, 'pg_class'::regclass from pg_stat_activity":   "",
		"select 1, pg_catalog.now() from pg_partition_tree('t')": "",
		"run psql, pg_dump or another client":                    "",
	} {
		if got := strings.Join(catalogsIn([]string{sql}), " "); got != want {
			t.Errorf("%s: found %q, want %q", sql, got, want)
		}
	}
}

var (
	query = regexp.MustCompile(`\b(select|from|join|table)\s`)
	// systemName matches a name of the server's where a relation may stand, with the parenthesis of a function.
	systemName = regexp.MustCompile(
		`(?:\b(?:from|join|table|only)\s|,)\s*(?:pg_catalog\.)?((?:pg_|information_schema\.)\w+\(?)`)
	// noCatalog matches functions, schemas, and the views of a server's activity and settings.
	noCatalog = regexp.MustCompile(`\($|^pg_(catalog|temp|stat_\w+|locks|replication_slots|prepared_\w+|cursors|` +
		`settings|file_settings|hba_file_rules)$`)
)

func catalogsIn(texts []string) (catalogs []string) {
	for _, text := range texts {
		text = strings.ToLower(text)
		if !query.MatchString(text) {
			continue
		}
		for _, match := range systemName.FindAllStringSubmatch(text, -1) {
			if !noCatalog.MatchString(match[1]) {
				catalogs = append(catalogs, match[1])
			}
		}
	}
	slices.Sort(catalogs)
	return slices.Compact(catalogs)
}

// sqlOf returns the text of an SQL file, or the string literals of a Go file.
func sqlOf(t *testing.T, name string) (texts []string) {
	source, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	if path.Ext(name) == ".sql" {
		return []string{string(source)}
	}
	file, err := parser.ParseFile(token.NewFileSet(), name, source, parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}
	for node := range ast.Preorder(file) {
		if literal, ok := node.(*ast.BasicLit); ok && literal.Kind == token.STRING {
			text, _ := strconv.Unquote(literal.Value) // the parser has accepted it
			texts = append(texts, text)
		}
	}
	return texts
}

// productSources lists the Go and SQL files of the sidecar and its commands.
func productSources(t *testing.T) (files []string) {
	table := floors()
	err := fs.WalkDir(os.DirFS("."), ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if entry.Name() == "testdata" {
			return fs.SkipDir
		}
		isSource := path.Ext(name) == ".go" || path.Ext(name) == ".sql"
		if isSource && !strings.HasSuffix(name, "_test.go") && inProduct(table, packageOf(name)) {
			files = append(files, name)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return files
}

// packageOf returns the package of a file, which may embed it from its folder sql.
func packageOf(file string) string { return strings.TrimSuffix(path.Dir(file), "/sql") }
