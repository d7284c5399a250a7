package sql

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgproto3"
	"golang.org/x/sync/errgroup"

	"ringside/internal/rig"
)

// withSequences has sharded tables whose ids come from sequences. Only that of tickets has a CACHE.
var withSequences = shared(plan{
	sidecars: 2, shards: 2, config: "verify_rate: 0",
	schema: `create table posts (id bigserial, room int, body text, primary key (room, id));
		create table tickets (id int generated always as identity (cache 50) primary key, room int not null);
		create function restart_posts(id bigint) returns bigint language sql as $$ select setval('posts_id_seq', id) $$`,
	sharded:   map[string]string{"posts": "room", "tickets": "room"},
	keyspaces: []string{`{ name: post, pattern: "post:{room:int}:{id:int}", shard_by: room, table: posts, value: body, ttl: 10m }`},
}.withSettingsOfInit())

const (
	newPost   = "insert into posts (room) values (1) returning id"
	newTicket = "insert into tickets (room) values (1) returning id"
)

// clientOf returns a client of a sidecar, counted from 0.
func (c *cluster) clientOf(sidecar int) *client {
	return connect(c, dsn(c.Sidecars[sidecar].Postgres, "app", "app"))
}

// id returns the number that a statement gives.
func (c *client) id(sql string) int64 {
	c.t.Helper()
	id, err := strconv.ParseInt(c.exec(sql), 10, 64)
	rig.Must(c.t, err)
	return id
}

// Promise P10: an insert that begins after another's commit gets a higher id, through any sidecar.
func TestALaterInsertGetsAHigherID(t *testing.T) {
	const clients, perSecond = 4, 200
	c, rows := withSequences(t), rig.Size(3, 30)*perSecond
	var mu sync.Mutex
	var highest int64 // of the committed rows
	raise := func(id int64) int64 {
		mu.Lock()
		defer mu.Unlock()
		highest = max(highest, id)
		return highest
	}
	var writers errgroup.Group
	began := time.Now()
	for first := range clients {
		writer := c.clientOf(first % 2)
		writers.Go(func() error {
			for row := first; row < rows; row += clients {
				time.Sleep(time.Until(began.Add(time.Duration(row) * time.Second / perSecond)))
				committed := raise(0)
				var id int64
				const insert = "insert into posts (room) values ($1) returning id"
				if err := writer.QueryRow(t.Context(), insert, row%7).Scan(&id); err != nil {
					return err
				}
				if id <= committed {
					return fmt.Errorf("row %d got the id %d after %d was committed", row, id, committed)
				}
				raise(id)
			}
			return nil
		})
	}
	rig.Must(t, writers.Wait())
	t.Logf("%d inserts, %.0f a second", rows, float64(rows)/time.Since(began).Seconds())
}

// Promise P10, for every way to draw from a sequence with CACHE 1, and to set it.
func TestIDsAreConsecutiveHoweverTheyAreDrawn(t *testing.T) {
	c := withSequences(t)
	a, b := c.clientOf(0), c.clientOf(1)
	for range 110 { // the rate makes no difference
		a.exec(newPost)
	}
	const nextval = "select nextval('posts_id_seq')"
	ways := map[string]func() string{
		"a default":          func() string { return a.exec(newPost) },
		"the other sidecar":  func() string { return b.exec(newPost) },
		"nextval":            func() string { return a.exec(nextval) },
		"nextval in INSERT":  func() string { return a.exec("insert into posts values (nextval('posts_id_seq'), 2) returning id") },
		"INSERT with SELECT": func() string { return a.exec("insert into posts (room) select 3 returning id") },
		"RING NEXTID":        func() string { return c.First().Try("ring", "nextid", "post") },
		"COPY": func() string {
			_, err := a.PgConn().CopyFrom(t.Context(), strings.NewReader("99\n"), "copy posts (room) from stdin")
			rig.Must(t, err)
			return a.exec("delete from posts where room = 99 returning id")
		},
	}
	last := a.id(nextval)
	wantNext := func(what, got string) {
		t.Helper()
		if want := fmt.Sprint(last + 1); got != want {
			t.Errorf("%s: got %s, want %s", what, got, want)
		}
		last = b.id(nextval)
	}
	for name, draw := range ways {
		wantNext(name, draw())
	}
	for _, set := range []string{
		"select setval('posts_id_seq', %d)", "select restart_posts(%d)", "alter sequence posts_id_seq restart %d; " + nextval,
	} {
		for name, draw := range ways {
			last += 1000
			b.exec(fmt.Sprintf(set, last))
			wantNext(name+" after "+set, draw())
		}
	}
}

// Promise P10: the sidecar does not draw an insert's id while the client's earlier statements are under way.
func TestPipelinedStatementsDrawInTheirOrder(t *testing.T) {
	c := withSequences(t)
	a := c.clientOf(0)
	for _, first := range []string{
		"select nextval('posts_id_seq') from pg_sleep(0.03)",
		"select restart_posts(nextval('posts_id_seq') + 1000) from pg_sleep(0.03)",
	} {
		for shard := range 2 {
			insert := fmt.Sprintf("insert into posts (room) values (%d) returning id", c.keysOn(shard, 1, 1)[0])
			check := func(form string, earlier, later int64) {
				if later != earlier+1 {
					t.Errorf("%s: %s gave %d, and then %s gave %d", form, first, earlier, insert, later)
				}
			}
			var earlier, later int64
			batch := &pgx.Batch{}
			batch.Queue(first).QueryRow(func(row pgx.Row) error { return row.Scan(&earlier) })
			batch.Queue(insert).QueryRow(func(row pgx.Row) error { return row.Scan(&later) })
			rig.Must(t, a.SendBatch(t.Context(), batch).Close())
			check("one batch", earlier, later)

			w := dial(t, c.endpoint())
			w.send(&pgproto3.Query{String: first}, &pgproto3.Query{String: insert})
			_, err := fmt.Sscan(rowValues(w.until("Ready")+w.until("Ready")), &earlier, &later)
			rig.Must(t, err)
			check("two queries", earlier, later)

			_, err = fmt.Sscan(rowValues(w.query(first+"; "+insert)), &earlier, &later)
			rig.Must(t, err)
			check("one query", earlier, later)
			w.drop()
		}
	}
}

// rowValues returns the values of the one-column rows among some answers, with spaces between them.
func rowValues(answers string) (values string) {
	for _, match := range regexp.MustCompile(`Row\((\d+)\)`).FindAllStringSubmatch(answers, -1) {
		values += " " + match[1]
	}
	return values
}

// A sequence's CACHE is the size of a sidecar's block, as it is of a session's on one server.
func TestBlocksOfIDsHaveTheSizeOfCACHE(t *testing.T) {
	c := withSequences(t)
	a, b, home := c.clientOf(0), c.clientOf(1), connect(t, c.direct(0, "app"))
	const lastValue = "select last_value from tickets_id_seq"
	a.exec("select setval('tickets_id_seq', 1000)")
	a.want("1001", newTicket)
	b.want("1051", newTicket)
	home.want("1100", lastValue)

	// Each draw takes a whole block. The blocks last a second, so a busy machine needs more of them.
	draws := func() int64 { return (home.id(lastValue) - 1100) / 50 }
	began := time.Now()
	for range 49 {
		a.exec(newTicket)
	}
	if got, most := draws(), int64(time.Since(began)/time.Second)+1; got > most {
		t.Errorf("the rest of a block took %d draws, want at most %d", got, most)
	}

	a.exec("select setval('tickets_id_seq', 5000)")
	a.want("5001", newTicket)

	// Unused ids are lost with their block, which must not use up the sequence.
	a.exec("select setval('tickets_id_seq', 2000000000)")
	a.want("2000000001", newTicket)
	rig.Eventually(t, func() error { // the other sidecar's block ends
		if id := b.id(newTicket); id < 2000000000 {
			return fmt.Errorf("got the id %d from before setval", id)
		}
		return nil
	})

	a.exec("alter sequence tickets_id_seq cache 1 restart 9000")
	defer a.exec("truncate tickets; alter sequence tickets_id_seq cache 50 restart")
	a.want("9000", newTicket)
	b.want("9001", newTicket)
	a.want("9002", newTicket)
}
