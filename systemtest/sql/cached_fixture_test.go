package sql

import (
	"encoding/binary"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"

	"ringside/internal/rig"
)

// cachedSchema has the tables whose keyspaces have sql_reads: cached. kinds, pairs, counters and hot are sharded.
const cachedSchema = `
create domain positive as int check (value > 0);
create collation nocase (provider = icu, locale = 'und-u-ks-level2', deterministic = false);
create table kinds (id int primary key, small int2, big int8, t text, v varchar(20), c char(5), b bool, u uuid,
	n numeric, scaled numeric(12, 4), d date, ts timestamp, tz timestamptz, dom positive);
create table pairs (tenant varchar(10), id uuid, item text, doc jsonb, f float8, primary key (tenant, id));
create table counters (id bigint primary key, n bigint);
create table hot (id bigint primary key, n bigint);
create table secrets (id int primary key, open text, hidden text);
create table changing (id int primary key, a int, b text);
create table words (word text primary key, n int);
create table parted (id int primary key, a text) partition by range (id);
create table parted_low partition of parted for values from (0) to (100);
create view kinds_view as select * from kinds;
create schema elsewhere;
create table elsewhere.secrets (id int primary key, open text);
insert into elsewhere.secrets values (1, 'elsewhere')`

// cachedPlan has `invalidation: off`, so only the sidecars' own invalidation keeps its cache fresh.
var cachedPlan = plan{
	sidecars: 2, shards: 2, config: "invalidation: off", schema: cachedSchema,
	endpoint: []string{"consistent_reads: false"}, // otherwise no cached row answers a SELECT on several shards
	sharded:  map[string]string{"kinds": "id", "pairs": "tenant", "counters": "id", "hot": "id"},
	keyspaces: []string{
		cachedKeyspace("kinds", "{id:int}", "value: t"),
		cachedKeyspace("pairs", "{tenant}:{id:uuid}", "shard_by: tenant"),
		cachedKeyspace("counters", "{id:int}", "value: n"),
		cachedKeyspace("hot", "{id:int}", "value: n, near: 20ms"),
		cachedKeyspace("secrets", "{id:int}", "sharded: false"),
		cachedKeyspace("changing", "{id:int}", "sharded: false"),
		cachedKeyspace("words", "{word}", "sharded: false"),
		cachedKeyspace("parted", "{id:int}", "sharded: false"),
	},
}

func cachedKeyspace(table, fields, more string) string {
	return fmt.Sprintf(`{ name: %[1]s, pattern: "%[1]s:%s", table: %[1]s, %[3]s, ttl: 10m, negative_ttl: 10m,
    sql_reads: cached }`, table, fields, more)
}

func startCached(t testing.TB) *cluster {
	t.Helper()
	c := start(t, cachedPlan)
	for shard, tables := range []int{11, 6} { // a write without its trigger would flush the keyspace
		connect(t, c.direct(shard, "ringside")).await("t",
			"select count(distinct tgrelid) >= $1 from pg_trigger where tgname like 'ringside_report_%'", tables)
	}
	return c
}

func cachedReads(s *rig.Sidecar) float64 { return s.Metric("ringside_sql_cached_reads_total") }

// raw sends the messages, and returns the bytes of the answers up to ReadyForQuery, one message a line. Of an error or
// a notice it keeps the SQLSTATE. It leaves out ParameterStatus, which a server may send at any time.
func (w *wire) raw(messages ...pgproto3.FrontendMessage) string {
	w.t.Helper()
	w.send(messages...)
	rig.Must(w.t, w.Conn.SetReadDeadline(time.Now().Add(rig.Limit)))
	var answers strings.Builder
	for header := make([]byte, 5); header[0] != 'Z'; {
		_, err := io.ReadFull(w.Conn, header)
		rig.Must(w.t, err)
		body := make([]byte, binary.BigEndian.Uint32(header[1:])-4)
		_, err = io.ReadFull(w.Conn, body)
		rig.Must(w.t, err)
		switch header[0] {
		case 'S':
		case 'E', 'N':
			var e pgproto3.ErrorResponse
			rig.Must(w.t, e.Decode(body))
			fmt.Fprintf(&answers, "%c %s\n", header[0], e.Code)
		default:
			fmt.Fprintf(&answers, "%c %q\n", header[0], body)
		}
	}
	return answers.String()
}

// twins are a client of a sidecar and one of the shard that has the rows, with the same role and settings.
type twins struct {
	t               testing.TB
	sidecar         *rig.Sidecar
	endpoint, shard *wire
}

func newTwins(c *cluster, s *rig.Sidecar, shard int, user string, setup ...string) twins {
	c.Helper()
	w := twins{c, s, dial(c, dsn(s.Postgres, user, "app")), dial(c, c.direct(shard, user))}
	for _, sql := range setup {
		if answer := w.same(msgQuery(sql)); strings.HasPrefix(answer, "E") {
			c.Fatalf("%s: %s", sql, answer)
		}
	}
	return w
}

// same sends the messages to both, and fails unless the answers have the same bytes.
func (w twins) same(messages ...pgproto3.FrontendMessage) string {
	w.t.Helper()
	got := w.endpoint.raw(messages...)
	rig.Must(w.t, differ(messagesText(messages), got, w.shard.raw(messages...)))
	return got
}

// cached is same, repeated until the cache has answered: on a busy machine a shard's confirmation may be late.
func (w twins) cached(messages ...pgproto3.FrontendMessage) {
	w.t.Helper()
	rig.Eventually(w.t, func() error {
		before := cachedReads(w.sidecar)
		if answer := w.same(messages...); cachedReads(w.sidecar) == before {
			return fmt.Errorf("not from the cache: %s\n%s", messagesText(messages), answer)
		}
		return nil
	})
}

// uncached is same for messages that the cache must not answer.
func (w twins) uncached(messages ...pgproto3.FrontendMessage) string {
	w.t.Helper()
	before := cachedReads(w.sidecar)
	answer := w.same(messages...)
	if cachedReads(w.sidecar) != before {
		w.t.Errorf("from the cache: %s", messagesText(messages))
	}
	return answer
}

func messagesText(messages []pgproto3.FrontendMessage) string {
	var texts []string
	for _, m := range messages {
		_, text := fillIn(strings.NewReplacer(), m)
		texts = append(texts, text)
	}
	return strings.Join(texts, " ")
}

// msgsBound run sql as the unnamed statement, and end the batch.
func msgsBound(sql string, types []uint32, bind *pgproto3.Bind) []pgproto3.FrontendMessage {
	return []pgproto3.FrontendMessage{
		msgParse("", sql, types...), bind, msgDescribe('P', ""), msgExecute("", 0), msgSync,
	}
}

// msgsBinary run sql with its results in binary.
func msgsBinary(sql string) []pgproto3.FrontendMessage {
	return msgsBound(sql, nil, &pgproto3.Bind{ResultFormatCodes: []int16{1}})
}

// binaryBind has its parameters in binary.
func binaryBind(values ...string) *pgproto3.Bind {
	bind := msgBind("", "", values...)
	bind.ParameterFormatCodes = []int16{1}
	return bind
}
