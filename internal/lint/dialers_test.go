package lint

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// ownDialer matches the names that connect or resolve without internal/dial, or make a configuration that would.
var ownDialer = regexp.MustCompile(`^(net\.(Dial|Lookup|Resolve|DefaultResolver).*|tls\.Dial.*|(unix|syscall)\.Connect|` +
	`(pgx|pgconn|pgxpool)\.(Connect|New|ParseConfig)(WithOptions)?|redis\.(New.*Client|NewDialer|NewRing|ParseURL))$`)

// TestThereIsOneDialer keeps every connection to Redis, Sentinel and PostgreSQL in internal/dial.
func TestThereIsOneDialer(t *testing.T) {
	allowed := map[string]string{
		"cache/client.go redis.NewClient":                                "Servers.options sets the dialer",
		"internal/sentinel/group.go redis.NewSentinelClient":             "it sets the dialer",
		"internal/pgpool/setup.go pgxpool.ParseConfig":                   "it sets the dialer",
		"cmd/ringside/internal/doctor/gatherdatabase.go pgx.ParseConfig": "it only reads the DSN",
		"internal/deployment/addresses.go pgconn.ParseConfig":            "it only reads the DSN",
		"internal/deployment/evidence.go pgconn.ParseConfig":             "it only reads the DSN",
		"cmd/ringside/internal/propose/database.go pgconn.ParseConfig":   "it only reads the DSN",
		"cmd/ringside/internal/propose/sqlapp.go pgconn.ParseConfig":     "it only reads the DSN",
		"cmd/ringside/internal/doctor/gathermachine.go net.Dialer":       "it looks for a sidecar at a Unix socket",
		"cmd/ringside/internal/timeline/tables.go pgx.Connect":           "a load test connects as applications do",
		"internal/evloop/socketpath.go unix.Connect":                     "it looks for a sidecar at a Unix socket",
		"membership/transport.go net.Dialer":                             "gossip's streams are short, and go to numeric addresses",
	}
	used := map[string]bool{}
	for _, name := range productFiles(t) {
		file, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		for node := range ast.Preorder(file) {
			if s, ok := node.(*ast.SelectorExpr); ok && ownDialer.MatchString(types.ExprString(s)) {
				used[name+" "+types.ExprString(s)] = true
			}
		}
	}
	for use := range used {
		if allowed[use] == "" {
			t.Errorf("%s: connect through internal/dial, pgpool.Configure or cache.Servers", use)
		}
	}
	for use := range allowed {
		if !used[use] {
			t.Errorf("%s is gone: remove its exception", use)
		}
	}
}

// productFiles lists the Go files of the sidecar and its commands that could connect, but for the dialer. Load tests
// and examples connect as applications do.
func productFiles(t *testing.T) (files []string) {
	table := floors()
	libraries := []string{"net", "crypto/tls", "syscall", "golang.org/x/sys/...", "github.com/jackc/...", "github.com/redis/..."}
	for _, e := range readImports(t) {
		mayDial := covers(libraries, e.imported)
		if inProduct(table, e.from) && mayDial && !e.inTest() && e.from != "internal/dial" {
			files = append(files, e.file)
		}
	}
	return slices.Compact(files)
}

// inProduct reports whether a package is part of the sidecar or its commands.
func inProduct(table map[string]place, pkg string) bool {
	p, known := placeOf(table, pkg)
	serves := known && p.floor != beside && p.floor != programs
	return serves || strings.HasPrefix(pkg, "cmd/")
}
