package engine

import (
	"bytes"
	"context"
	"errors"
	"io"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/failpoint"
	"ringside/internal/rig"
)

// panickingLog panics on the warning about a large message, which the task of that client writes. So a test can make
// one client meet a panic without the build tag failpoint.
type panickingLog struct{ io.Writer }

func (l panickingLog) Write(line []byte) (int, error) {
	if bytes.Contains(line, []byte("disconnected for a large message")) {
		panic(failpoint.Injected + "of the log")
	}
	return l.Writer.Write(line)
}

// Guards P11. It is the short form of TestAPanicEndsOnlyItsClient in systemtest/sql.
func TestAPanicEndsItsClientAndItsSession(t *testing.T) {
	t.Parallel()
	server := rig.OwnPostgres(t, nil)
	admin := rig.Connect(t, server.DSN())
	mustExec(t, admin, "create role app login")
	s := rig.Start(t, rig.Plan{
		Caches: []rig.Cache{{Addr: rig.Redis(t).Addr()}}, Limits: rig.Patient(), Config: "invalidation: off",
		Catalog: server.DSN(), Shards: []rig.Shard{{DSN: server.DSN(), MaxConnections: 10}},
		SQL: []string{"database: app", "users: [{ name: app, password: sesame }]", "query_wait: 60s"},
		InProcess: func(ctx context.Context, configFile string, log io.Writer) error {
			return serve(ctx, configFile, panickingLog{log})
		},
	}, 1).First()
	victim, bystander := rig.Connect(t, sqlPort(s)), rig.Connect(t, sqlPort(s))
	mustExec(t, bystander, "begin; select pg_advisory_xact_lock(1)")
	mustExec(t, victim, "create temp table kept (n int)") // so its session is idle, and could serve another client
	var pid int
	rig.Must(t, victim.QueryRow(t.Context(), "select pg_backend_pid() from (select count(*) from kept) n").Scan(&pid))

	_, err := victim.PgConn().Conn().Write([]byte("Q\x7f\xff\xff\xff"))
	rig.Must(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), rig.Limit)
	defer cancel()
	_, err = victim.PgConn().ReceiveMessage(ctx)
	if last, ok := errors.AsType[*pgconn.PgError](err); !ok || last.Severity != "FATAL" || last.Code != "08007" {
		t.Fatalf("the client has got %v, want FATAL 08007", err)
	}
	mustExec(t, bystander, "commit")
	rig.Await(t, "the end of the client's session", func() (ended bool) {
		const gone = "select not exists (select from pg_stat_activity where pid = $1)"
		rig.Must(t, admin.QueryRow(t.Context(), gone, pid).Scan(&ended))
		return ended
	})
}
