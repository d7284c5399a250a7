package console

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/url"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"ringside/internal/local/childproc"
	"ringside/internal/local/realpgbouncer"
	"ringside/sidecar/internal/sqlstats"
)

func busyEndpoint(connections bool) (sqlstats.Snapshot, error) {
	at := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	s := sqlstats.Snapshot{
		At: at, SessionLimit: 32,
		Total: sqlstats.Counts{
			Transactions: 1, Queries: 2, Received: 3, Sent: 4,
			TransactionTime: 5 * time.Millisecond, QueryTime: 6 * time.Millisecond, WaitTime: 7 * time.Millisecond,
		},
		Recent: sqlstats.Recent{
			Span: 10 * time.Second, Transactions: 100, Queries: 200, Received: 300, Sent: 400,
			TransactionTime: time.Second, QueryTime: time.Second, WaitTime: time.Second,
		},
		Users: []sqlstats.User{{Name: "web", Clients: 9, Waiting: 2}, {Name: "jobs", SessionMode: true}},
		Pools: []sqlstats.Pool{
			{Shard: "s1", User: "web", InUse: 1, Idle: 4, Waiting: 2, OldestWait: 1500 * time.Millisecond},
			{Shard: "s2", User: "web", InUse: 2, Opening: 1},
			{Shard: "s2", User: "jobs", Idle: 1},
		},
	}
	if connections {
		tcp := func(port int) net.Addr { return &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: port} }
		s.Clients = []sqlstats.Connection{
			{ID: 1, User: "web", Remote: tcp(40001), Local: tcp(6432), Connected: at, TLS: true, Application: "a\xffb"},
			{ID: 2, User: "web", Remote: &net.UnixAddr{}, Connected: at, WaitingSince: at.Add(-2500 * time.Millisecond)},
		}
		s.Sessions = []sqlstats.Connection{
			{ID: 77, User: "web", Shard: "s1", Remote: tcp(5432), Connected: at, Client: &s.Clients[0].ID},
			{ID: 77, User: "web", Shard: "s2", Connected: at, Used: at.Add(time.Second)},
		}
	}
	return s, nil
}

// connect serves one client until the test or ctx ends.
func connect(ctx context.Context, t *testing.T, snapshot func(bool) (sqlstats.Snapshot, error)) *pgconn.PgConn {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	settings := Settings{
		Listen: "127.0.0.1:6432", Database: "app", MaxClients: 100, MaxMessage: 1 << 20, MaxStatements: 50,
		QueryWait: 1500 * time.Millisecond, IdleTransaction: time.Minute,
	}
	c := &Console{User: "web", Snapshot: snapshot, Settings: func() Settings { return settings }}
	done := make(chan struct{})
	go func() {
		defer close(done)
		conn, err := listener.Accept()
		if err != nil {
			return
		}
		defer conn.Close()
		login := pgproto3.NewBackend(conn, conn)
		_, err = login.ReceiveStartupMessage()
		login.Send(&pgproto3.AuthenticationOk{})
		if errors.Join(err, login.Flush()) == nil {
			c.Serve(ctx, conn)
		}
	}()
	t.Cleanup(func() { listener.Close(); <-done })
	return dial(t, listener.Addr().String())
}

func dial(t *testing.T, addr string) *pgconn.PgConn {
	t.Helper()
	conn, err := pgconn.Connect(t.Context(), "postgres://web@"+addr+"/pgbouncer?sslmode=disable")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close(context.Background()) })
	return conn
}

// ask returns the columns and the rows of a command's result. Each row is its values between bars.
func ask(t *testing.T, conn *pgconn.PgConn, command string) (columns []pgconn.FieldDescription, rows []string) {
	t.Helper()
	results := conn.Exec(t.Context(), command)
	for results.NextResult() {
		r := results.ResultReader()
		columns = append([]pgconn.FieldDescription{}, r.FieldDescriptions()...)
		for r.NextRow() {
			var values []string
			for _, v := range r.Values() {
				values = append(values, string(v))
			}
			if len(values) != len(columns) {
				t.Errorf("%s: %d columns, and the row %q", command, len(columns), values)
			}
			rows = append(rows, strings.Join(values, "|"))
		}
	}
	if err := results.Close(); err != nil {
		t.Fatalf("%s: %v", command, err)
	}
	return columns, rows
}

func codeOf(err error) string {
	if e, ok := errors.AsType[*pgconn.PgError](err); ok {
		return e.Code
	}
	return ""
}

func TestColumnsArePgBouncers(t *testing.T) {
	port, err := childproc.FreePort() // PgBouncer's console needs no server
	if err != nil {
		t.Fatal(err)
	}
	server := fmt.Sprintf("postgres://web@127.0.0.1:%d/app", port)
	pooler, err := url.Parse(realpgbouncer.Start(t, server, realpgbouncer.Options{}).DSN())
	if err != nil {
		t.Fatal(err)
	}
	theirs, ours := dial(t, pooler.Host), connect(t.Context(), t, busyEndpoint)
	for name := range views {
		got, _ := ask(t, ours, "SHOW "+name)
		want, _ := ask(t, theirs, "SHOW "+name)
		if theirs.ParameterStatus("server_version") != ours.ParameterStatus("server_version") {
			got, want = namedIn(got, want), namedIn(want, got) // other versions add and rename columns
		}
		if len(want) == 0 || !reflect.DeepEqual(got, want) {
			t.Errorf("SHOW %s:\n%v, PgBouncer:\n%v", name, got, want)
		}
	}
}

// namedIn returns the columns whose names the others have too.
func namedIn(columns, others []pgconn.FieldDescription) []pgconn.FieldDescription {
	return slices.DeleteFunc(slices.Clone(columns), func(c pgconn.FieldDescription) bool {
		return !slices.ContainsFunc(others, func(o pgconn.FieldDescription) bool { return o.Name == c.Name })
	})
}

func TestRows(t *testing.T) {
	conn := connect(t.Context(), t, busyEndpoint)
	const at = "2026-01-02 03:04:05 UTC"
	for command, want := range map[string][]string{
		"show pools;": {
			"app|web|7|2|0|0|3|0|0|4|0|0|1|1|500000|transaction", "app|jobs|0|0|0|0|0|0|0|1|0|0|0|0|0|session",
		},
		"SHOW STATS":          {"app|1|2|3|4|5000|6000|7000|10|20|30|40|10000|5000|100000"},
		"SHOW STATS_AVERAGES": {"app|10|20|30|40|10000|5000|100000"},
		"SHOW CLIENTS": {
			"C|web|app|active|127.0.0.1|40001|127.0.0.1|6432|" + at + "|" + at + "|0|0|0|client:1|s1:77|0|TLS|a?b",
			"C|web|app|waiting|unix|0||0|" + at + "|" + at + "|2|500000|0|client:2||0||",
		},
		"SHOW SERVERS": {
			"S|web|app/s1|active|127.0.0.1|5432||0|" + at + "|" + at + "|0|0|0|s1:77|client:1|77||",
			"S|web|app/s2|idle||0||0|" + at + "|2026-01-02 03:04:06 UTC|0|0|0|s2:77||77||",
		},
		"SHOW DATABASES": {"app||0|app||32|0|0||32|9|0|0"},
		"SHOW CONFIG": {
			"auth_type|scram-sha-256||no", "idle_transaction_timeout|60||no", "listen_addr|127.0.0.1||no",
			"listen_port|6432||no", "max_client_conn|100||no", "max_packet_size|1048576||no",
			"max_prepared_statements|50||no", "pool_mode|transaction||no", "query_wait_timeout|1.5||no",
			"stats_period|60||no",
		},
		"/* ; */ SET application_name = 'a;b'; Show\n-- x\nusers;;": {"web|transaction", "jobs|session"},
		"SHOW HELP": nil, "-- ping": nil, ";": nil, "": nil,
	} {
		if _, got := ask(t, conn, command); !reflect.DeepEqual(got, want) {
			t.Errorf("%s:\n%q, want\n%q", command, got, want)
		}
	}
}

func TestAnIdleEndpointAndManyClients(t *testing.T) {
	const clients = 3*rowsPerWrite + 1
	conn := connect(t.Context(), t, func(bool) (sqlstats.Snapshot, error) {
		return sqlstats.Snapshot{Clients: make([]sqlstats.Connection, clients)}, nil
	})
	if _, got := ask(t, conn, "SHOW STATS_AVERAGES"); !reflect.DeepEqual(got, []string{"app|0|0|0|0|0|0|0"}) {
		t.Errorf("averages of nothing: %q", got)
	}
	if _, got := ask(t, conn, "SHOW CLIENTS"); len(got) != clients {
		t.Errorf("%d rows for %d clients", len(got), clients)
	}
}

func TestRefusalsLeaveTheConnectionUsable(t *testing.T) {
	conn := connect(t.Context(), t, func(connections bool) (sqlstats.Snapshot, error) {
		if connections {
			return sqlstats.Snapshot{}, errors.New("no answer")
		}
		return busyEndpoint(false)
	})
	for command, want := range map[string]string{
		"PAUSE": "0A000", "kill app; SHOW POOLS": "0A000", "RELOAD": "0A000", "BEGIN": "0A000", "SHOW FDS": "42704",
		"SHOW": "42704", "SHOW POOLS now": "42704", "select 1": "42601", "'": "42601", "\xff": "42601",
		"SHOW CLIENTS": "57P03",
	} {
		if results, err := conn.Exec(t.Context(), command).ReadAll(); codeOf(err) != want || len(results) > 0 {
			t.Errorf("%q: %d results and %v, want %s", command, len(results), err, want)
		}
	}
	if err := conn.ExecParams(t.Context(), "SHOW POOLS", nil, nil, nil, nil).Read().Err; codeOf(err) != "0A000" {
		t.Errorf("the extended protocol: %v", err)
	}
	if _, got := ask(t, conn, "SHOW VERSION"); len(got) != 1 || !strings.HasPrefix(got[0], "PgBouncer 1.18.0 ") {
		t.Errorf("after the refusals: %q", got)
	}
}

func TestTheConsoleSaysWhyItEndsAConnection(t *testing.T) {
	for name, c := range map[string]struct {
		sent string // empty: the sidecar stops
		want string
	}{
		"a stop":             {"", "57P01"},
		"a long message":     {"Q\x7f\x00\x00\x00", "54000"},
		"an unknown message": {"?\x00\x00\x00\x04", "08P01"},
		"a stray CopyDone":   {"c\x00\x00\x00\x04", "08P01"},
	} {
		ctx, stop := context.WithCancel(t.Context())
		conn := connect(ctx, t, busyEndpoint)
		if c.sent == "" {
			stop()
		} else if _, err := conn.Conn().Write([]byte(c.sent)); err != nil {
			t.Fatal(err)
		}
		if _, err := conn.ReceiveMessage(t.Context()); codeOf(err) != c.want {
			t.Errorf("%s: %v, want %s", name, err, c.want)
		}
		stop()
	}
}
