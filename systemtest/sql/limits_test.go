package sql

import (
	"fmt"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"ringside/internal/rig"
)

// wantRefusal fails unless the answers are as wanted, and the last error names the cure.
func (w *wire) wantRefusal(got, want, cure string) {
	w.t.Helper()
	rig.Must(w.t, differ("the answers", got, want))
	if told := w.lastError.Message + " " + w.lastError.Hint; !strings.Contains(told, cure) {
		w.t.Errorf("the error does not mention %s: %s", cure, told)
	}
}

func TestBrokenFramingIsRefusedAtItsHeader(t *testing.T) {
	c := sharedLimited(t)
	for _, bad := range []struct{ header, want, cure string }{
		{"Q\x00\x04\x00\x05", "Fatal(54000) Closed", "max_message"},
		{"B\x7f\xff\xff\xff", "Fatal(54000) Closed", "max_message"},
		{"Q\xff\xff\xff\xff", "Fatal(08P01) Closed", "length"},
		{"Q\x00\x00\x00\x03", "Fatal(08P01) Closed", "length"},
		{"?\x00\x00\x00\x04", "Fatal(08P01) Closed", "type"},
	} {
		w := dial(t, c.endpoint())
		w.query(fmt.Sprintf("begin; update probes set n = 2 where id = %d", c.keysOn(1, 200_000, 1)[0]))
		_, err := w.Conn.Write([]byte(bad.header))
		rig.Must(t, err)
		w.wantRefusal(w.until(closed), bad.want, bad.cure)
		w.drop()
	}
	c.awaitNoSessionInUse()
}

func TestStatementsThatAreTooComplexAreRefused(t *testing.T) {
	w := dial(t, sharedLimited(t).endpoint())
	for _, sql := range []string{
		"select " + strings.Repeat("((select ", 40) + "1" + strings.Repeat(")+1)", 40),
		"select " + strings.Repeat("(", 200_000),
		"select " + strings.Repeat("not ", 50_000) + "true",
	} {
		w.wantRefusal(w.query(sql), "Error(54001) Ready(I)", "too complex")
		w.wantRefusal(w.ask(&pgproto3.Parse{Query: sql}, &pgproto3.Sync{}), "Error(54001) Ready(I)", "too complex")
	}
	deep := "select " + strings.Repeat("(", 500) + "1" + strings.Repeat("+1)", 500) + " as n"
	rig.Must(t, differ("500 parentheses", w.query(deep), "Columns(n:23) Row(501) Complete(SELECT 1) Ready(I)"))
}

func TestPreparedStatementsAreLimitedForEachClient(t *testing.T) {
	c := sharedLimited(t)
	w := dial(t, c.endpoint())
	prepare := func(w *wire, name int) string {
		return w.ask(&pgproto3.Parse{Name: fmt.Sprint("s", name), Query: "select 1"}, &pgproto3.Sync{})
	}
	const prepared = "ParseComplete Ready(I)"
	for name := range 8 {
		rig.Must(t, differ("within the limit", prepare(w, name), prepared))
	}
	w.wantRefusal(prepare(w, 8), "Error(54000) Ready(I)", "max_statements")
	rig.Must(t, differ("another client", prepare(dial(t, c.endpoint()), 8), prepared))
	w.query("deallocate s0")
	rig.Must(t, differ("after one was closed", prepare(w, 8), prepared))
}

func TestClientsAreLimited(t *testing.T) {
	c := sharedLimited(t)
	c.awaitClients(0) // those of earlier tests
	admit := func() *pgconn.PgConn {
		conn, err := pgconn.Connect(t.Context(), c.endpoint())
		rig.Must(t, err)
		t.Cleanup(func() { _ = conn.Conn().Close() })
		return conn
	}
	var last *pgconn.PgConn
	for range 10 {
		last = admit()
	}
	_, err := pgconn.Connect(t.Context(), c.endpoint())
	if sqlState(err) != "53300" {
		t.Fatalf("the eleventh client: %v", err)
	}
	rig.Must(t, last.Ping(t.Context()))
	rig.Must(t, last.Close(t.Context()))
	c.awaitClients(9)
	rig.Must(t, admit().Ping(t.Context()))
}

// awaitClients waits until the first sidecar counts so many SQL clients.
func (c *cluster) awaitClients(n int) {
	c.Helper()
	rig.Eventually(c, func() error {
		return differ("the clients", fmt.Sprint(c.First().Metric("ringside_sql_clients")), fmt.Sprint(n))
	})
}

// If the endpoint did not see a COMMIT that the server sees, the cache would keep the old row.
func TestNoCommitIsHiddenFromTheEndpoint(t *testing.T) {
	c := sharedLimited(t)
	keys := c.keysOn(1, 210_000, 2)
	key := fmt.Sprint("user:", keys[0])
	dial(t, c.endpoint()).play("Q insert into users values ({key}, 'old')", keys)
	const (
		off     = "select set_config('standard_conforming_strings', 'off', true)"
		escaped = `select 'a\''; commit; --'`
	)
	for i, s := range []script{
		`Q select 'a\'; commit; --'`,
		"Q select E'a'\n'\\''; commit; --'",
		"Q select 1 as a$$; /* /* */ ' */ commit; -- $$",
		"Q select 1 case; end",
		"Q " + off + "|Q " + escaped,
		"P - " + off + "|B - -|E -|Q " + escaped,
		"Q set client_encoding = 'SJIS'|Q select E'\x95\\'; commit; --'",
		"Q select set_config('client_encoding', 'SJIS', true); select E'\x95\\'; commit; --'",
	} {
		shard := connect(t, c.direct(1, "app"))
		c.First().Want(shard.exec("select name from users where id = $1", keys[0]), "GET", key)
		update := fmt.Sprintf("Q begin; update users set name = '%d' where id = {key}|", i)
		answers := dial(t, c.endpoint()).play(script(update)+s, keys)
		got, want := c.First().Try("GET", key), shard.exec("select name from users where id = $1", keys[0])
		if got != want {
			t.Errorf("%q: the cache has %s, and the shard %s, after %s", s, got, want, answers)
		}
		shard.close()
	}
}
