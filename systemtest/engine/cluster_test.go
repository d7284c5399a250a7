package engine

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"log/slog"
	"os"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"ringside/internal/rig"
	"ringside/sidecar"
	"ringside/sidecar/config"
)

func TestMain(m *testing.M) { rig.Main(m) }

func serve(ctx context.Context, configFile string, log io.Writer) error {
	cfg, err := config.Load(configFile, os.Getenv)
	if err != nil {
		return err
	}
	s, err := sidecar.New(cfg, "test", slog.New(slog.NewTextHandler(log, nil)))
	if err != nil {
		return err
	}
	return s.Run(ctx)
}

// A layout describes a cluster with a SQL port. Its shards are databases of one server.
type layout struct {
	sidecars, shards int
	schema           string // that the role app creates on each shard
	keyspaces        []string
	placements       []string // each is the arguments of `ringside table`
	tap              func(shard string) rig.Tap
}

// start returns a cluster whose sidecars run in this process. The program installs the shards and places the tables
// first, which would cost much more under the race detector.
func (l layout) start(t *testing.T) *rig.Cluster {
	t.Helper()
	server := rig.OwnPostgres(t, map[string]string{"max_prepared_transactions": "40", "autovacuum": "off"})
	mustExec(t, rig.Connect(t, server.DSN()), "create role app login")
	plan := rig.Plan{
		Caches: []rig.Cache{{Addr: rig.Redis(t).Addr()}}, Keyspaces: l.keyspaces, Limits: rig.Patient(),
		Config: "invalidation: off\nview_ttl: 250ms",
	}
	for i := range l.shards {
		dsn := server.Database(t)
		admin := rig.Connect(t, dsn)
		mustExec(t, admin, "alter database "+admin.Config().Database+" owner to app; set role app;"+l.schema)
		_, relayed := rig.RelayDSN(t, dsn, l.tap(fmt.Sprintf("s%d", i+1)))
		plan.Catalog = cmp.Or(plan.Catalog, dsn)
		plan.Shards = append(plan.Shards, rig.Shard{DSN: relayed, MaxConnections: 40})
	}
	installer := rig.Start(t, plan, 1).First()
	for _, placement := range l.placements {
		installer.MustRun(strings.Fields("table " + placement + " --wait")...)
	}
	installer.MustStop()

	// No delay of a busy machine outlasts this view_ttl. An unconfirmed view would change what the shards are sent.
	plan.InProcess, plan.Config = serve, "invalidation: off\nview_ttl: 1m"
	plan.SQL = []string{"database: app", "users: [{ name: app, password: sesame }]", "query_wait: 60s"}
	return rig.Start(t, plan, l.sidecars)
}

// sqlPort returns the DSN of a sidecar. It ends with a parameter, so a caller can append "&name=value".
func sqlPort(s *rig.Sidecar) string {
	return "postgres://app:sesame@" + s.Postgres + "/app?sslmode=disable"
}

func mustExec(t *testing.T, conn *pgx.Conn, sql string) {
	t.Helper()
	if _, err := conn.Exec(t.Context(), sql); err != nil {
		t.Fatalf("%.200s: %v", sql, err)
	}
}
