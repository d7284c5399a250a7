package systemtest

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"ringside/internal/each"
	"ringside/internal/rig"
)

// The load of the proof of cached results. All that it writes are counters, which only grow, and each column of a
// result is a sum of some. So a reader checks each reply as it comes: it must have what was acknowledged before the
// statement was sent, and no more than was begun before the reply. A read is one statement.

const (
	resultUsers   = 4
	resultBatch   = 24 // statements in one write, each a transaction of its own
	resultRepeats = 4  // of each statement in its batch
	resultWriters = 4
	resultThink   = 300 * time.Millisecond
	// slowBatch, times the readers, is longer than a batch of hits takes.
	slowBatch = 5 * time.Millisecond

	// writeNumber in a counter's statements stands for how many of its writes have begun.
	writeNumber = "$n"

	// nonce is the second parameter of a query that never repeats. It gets a random negative number.
	nonce = "$2"

	// tags is a home table without a key, and users and orders are sharded.
	tagsTable  = "create table public.tags (user_id bigint, tag text)"
	stagedView = "create or replace view public.staged as select %d::bigint as stage, id, visits from public.users"
)

var resultTables = []string{"users", "orders", "tags", shardedJobs, homeJobs}

// A counter is a number in the database.
type counter struct {
	least atomic.Int64 // the highest value that a write was acknowledged with
	most  atomic.Int64 // its value if all writes that have begun were made
	// How it is raised: by SQL, whose last statement returns the new value, and by the Redis port if it can be.
	statements, command []string
	limit               int64 // after so many writes no writer chooses it; 0: none
}

func (c *counter) spent() bool { return c.limit > 0 && c.most.Load() >= c.limit }

func (c *counter) begin() int64 { return c.most.Add(1) }

func (c *counter) acknowledge(value int64) {
	for old := c.least.Load(); old < value && !c.least.CompareAndSwap(old, value); old = c.least.Load() {
	}
}

// sums has the counters that each column of a result adds up.
type sums [][]*counter

func allBut(all []*counter, i int) []*counter { return slices.Concat(all[:i], all[i+1:]) }

// A resultQuery returns one row. Its parameters are a user's id, and perhaps a nonce.
type resultQuery struct {
	text     string
	columns  map[string]sums // by parameter
	quoted   bool            // the parameter is text
	confined bool            // to values of one of resultKeys

	reads    atomic.Int64
	narrowed atomic.Int64 // those of sessions that found it cached by a keyed column when they began
}

// with returns the text with literals for the parameters.
func (q *resultQuery) with(id string) string {
	if q.quoted {
		id = "'" + id + "'"
	}
	return strings.Replace(strings.Replace(q.text, "$1", id, 1), nonce, drawNonce(), 1)
}

// parameters returns the values of a Bind.
func (q *resultQuery) parameters(id string) [][]byte {
	if strings.Contains(q.text, nonce) {
		return [][]byte{[]byte(id), []byte(drawNonce())}
	}
	return [][]byte{[]byte(id)}
}

func drawNonce() string { return strconv.Itoa(-1 - rand.IntN(1<<30)) }

// A staleResult is the first that a run has found.
type staleResult struct {
	what string
	at   time.Duration
}

type resultLoad struct {
	resultRun
	p *proof
	// readers mostly wait for their round trips, so a long run needs many.
	readers int
	// readsPerWrite holds the writers back. A write may end all results of its table, so on a slow machine a fixed
	// rate would leave the readers no hits.
	readsPerWrite int64
	ids           []string
	counters      []*counter // in an order of writing that cannot deadlock
	stage         counter    // the constant in the view
	queries       []*resultQuery
	bulkWrites    []bulkWrite
	searches      []*resultQuery // the slow queries of a run with standbys
	standbyReads  standbyReads

	hits, nearHits atomic.Int64 // by the sidecars' metrics; the near ones are among the hits
	bySQL, byRedis atomic.Int64 // acknowledged transactions
	stales         atomic.Int64
	stale          atomic.Pointer[staleResult]
}

// newResultLoad creates and enrols the tables. It leaves p only the rows of its users, so that those are moved.
func newResultLoad(p *proof, run resultRun) *resultLoad {
	p.t.Helper()
	l := &resultLoad{resultRun: run, p: p, readers: 6}
	there := slices.DeleteFunc(p.rows, func(r *row) bool { return r.id > rows })[:resultUsers]
	p.rows = slices.Repeat(there, 2)
	setup := []string{tagsTable, fmt.Sprintf(stagedView, 0)}
	for _, r := range there {
		l.ids = append(l.ids, strconv.Itoa(r.id))
		setup = append(setup, fmt.Sprintf("update users set visits = 0 where id = %d", r.id),
			fmt.Sprintf("insert into orders (tenant, id, cents) values ('%d', 1, 0)", r.id))
	}
	l.describe()
	l.createJobs()
	_, err := onSidecar(p.t.Context(), p.c.First(), setup...)
	rig.Must(p.t, err)
	p.c.awaitSettled(p.t)
	p.c.First().MustRun(l.enrol(resultTables...)...)
	rig.Must(p.t, l.keyAll())
	if run.standbys {
		l.prepareStandbys()
	}
	return l
}

func (l *resultLoad) enrol(tables ...string) []string {
	args := append([]string{"table", "cache", "--wait"}, tables...)
	if l.near {
		args = append(args, "--near", nearLease.String())
	}
	return args
}

// describe makes the counters and the queries.
func (l *resultLoad) describe() {
	var visits, cents, tags []*counter
	for _, id := range l.ids {
		visits = append(visits, &counter{
			statements: []string{"update users set visits = visits + 1 where id = " + id + " returning visits"},
			command:    []string{"HINCRBY", "user:" + id, "visits", "1"},
		})
		cents = append(cents, &counter{
			statements: []string{"update orders set cents = cents + 1 where tenant = '" + id + "' returning cents"},
			command:    []string{"HINCRBY", "order:" + id + ":1", "cents", "1"},
		})
		tags = append(tags, &counter{statements: []string{
			"insert into tags values (" + id + ", 'tag')", "select count(*) from tags where user_id = " + id,
		}})
	}
	l.counters = slices.Concat(visits, cents, tags)
	const joined = " from users u join orders o on o.tenant = u.id::text where u.id "
	l.addConfined("select u.visits, o.cents"+joined+"= $1", func(i int) sums { return sums{{visits[i]}, {cents[i]}} })
	l.addConfined("select sum(u.visits), sum(o.cents)"+joined+"in ("+strings.Join(l.ids, ", ")+") and u.id <> $1",
		func(i int) sums { return sums{allBut(visits, i), allBut(cents, i)} })
	l.addConfined("select count(*) from tags where user_id = $1", func(i int) sums { return sums{{tags[i]}} })
	l.addConfined("select max(u.visits), count(t.tag) from users u left join tags t on t.user_id = u.id where u.id = $1",
		func(i int) sums { return sums{{visits[i]}, {tags[i]}} })
	l.add("select stage, visits from staged where id = $1",
		func(i int) sums { return sums{{&l.stage}, {visits[i]}} })

	points, homePoints := l.describeJobs(shardedJobs), l.describeJobs(homeJobs)
	l.addConfined("select u.visits, j.points from users u join jobs j on j.user_id = u.id and j.n = 0 where u.id = $1",
		func(i int) sums { return sums{{visits[i]}, {points[i]}} })
	l.addConfined("select max(j.points), count(t.tag) from home_jobs j left join tags t on t.user_id = j.owner"+
		" where j.owner = $1 and j.n = 0", func(i int) sums { return sums{{homePoints[i]}, {tags[i]}} })
}

// add adds a query, given its columns for each user.
func (l *resultLoad) add(text string, columns func(user int) sums) *resultQuery {
	q := &resultQuery{text: text, columns: map[string]sums{}}
	for i, id := range l.ids {
		q.columns[id] = columns(i)
	}
	l.queries = append(l.queries, q)
	return q
}

func (l *resultLoad) addConfined(text string, columns func(user int) sums) *resultQuery {
	q := l.add(text, columns)
	q.confined = true
	return q
}

// run starts the clients, and counts the hits. The proof's end stops both.
func (l *resultLoad) run() {
	for range l.readers {
		l.p.group.Go(l.reader)
	}
	for range resultWriters {
		l.p.group.Go(l.writer)
	}
	l.p.sqlCommits.follow(l.p)
	l.p.addUp(map[string]*atomic.Int64{
		"ringside_sql_result_hits_total": &l.hits, "ringside_sql_result_near_hits_total": &l.nearHits,
	})
	if l.standbys {
		l.standbyReads.follow(l.p)
	}
}

func (l *resultLoad) reads() (n int64) {
	for _, q := range l.queries {
		n += q.reads.Load()
	}
	return n
}

func (l *resultLoad) narrowed() (n int64) {
	for _, q := range l.queries {
		n += q.narrowed.Load()
	}
	return n
}

func (l *resultLoad) String() string {
	text := fmt.Sprintf("%d stale in %d reads, %d narrowed; %d hits, %d near; %d writes by SQL and %d by the Redis port",
		l.stales.Load(), l.reads(), l.narrowed(), l.hits.Load(), l.nearHits.Load(), l.bySQL.Load(), l.byRedis.Load())
	if l.standbys {
		text += "; " + l.standbyReads.String()
	}
	return text
}

// foundStale counts a stale result, and keeps the first for report.
func (l *resultLoad) foundStale(format string, args ...any) {
	l.stales.Add(1)
	l.stale.CompareAndSwap(nil, &staleResult{"stale: " + fmt.Sprintf(format, args...), l.p.elapsed()})
}

// countReadError counts the error of a reader. With standbys none is allowed, since only they fail.
func (l *resultLoad) countReadError(err error) {
	if l.standbys && err != nil {
		now := l.p.elapsed()
		l.p.fault("a reader got %v\n%s", err, strings.Join(l.p.journal.around(now), "\n"))
		return
	}
	l.p.countSQLError(err)
}

// report fails the test for what the readers have found.
func (l *resultLoad) report() {
	l.p.t.Helper()
	if found := l.stale.Swap(nil); found != nil {
		l.p.t.Errorf("%s\n%s", found.what, strings.Join(l.p.journal.around(found.at), "\n"))
	}
	faults := l.p.faults()
	for _, wrong := range faults[:min(len(faults), 20)] {
		l.p.t.Error(wrong)
	}
}

// onSidecar runs statements in a new session, by either protocol, up to the first error. It returns the first column
// of all their rows.
func onSidecar(ctx context.Context, s *rig.Sidecar, statements ...string) (values []int64, _ error) {
	conn, err := pgconn.Connect(ctx, s.DSN())
	if err != nil {
		return nil, err
	}
	defer conn.Conn().Close() // the sidecar may be paused or dead
	extended := rand.IntN(2) == 0
	for _, sql := range statements {
		var result *pgconn.Result
		if extended {
			result = conn.ExecParams(ctx, sql, nil, nil, nil, nil).Read()
			err = result.Err
		} else if results, failure := conn.Exec(ctx, sql).ReadAll(); failure == nil {
			result = results[0]
		} else {
			err = failure
		}
		if err != nil {
			return nil, err
		}
		for _, row := range result.Rows {
			value, _ := strconv.ParseInt(string(row[0]), 10, 64) // 0 asks nothing of later reads
			values = append(values, value)
		}
	}
	return values, nil
}

// mostSQLPerRedisWrite keeps the Redis port from getting too few writes by chance. On a slow machine a run has few, and
// the lanes make most of them, by SQL.
const mostSQLPerRedisWrite = 6

// writer raises counters through any sidecar, by either port.
func (l *resultLoad) writer() {
	for l.p.pause(resultThink) {
		if l.reads() < l.readsPerWrite*(l.bySQL.Load()+l.byRedis.Load()) {
			continue
		}
		counters := slices.DeleteFunc(slices.Clone(l.counters), (*counter).spent)
		ofRows := each.Filter(counters, func(c *counter) bool { return c.command != nil })
		if l.byRedis.Load()*mostSQLPerRedisWrite < l.bySQL.Load() && len(ofRows) > 0 {
			l.writeByRedis(l.p.c.Sidecars[rand.IntN(len(l.p.addrs))], ofRows[rand.IntN(len(ofRows))])
			continue
		}
		s, first := l.p.c.Sidecars[rand.IntN(len(l.p.addrs))], rand.IntN(len(counters))
		switch c, later := counters[first], counters[first+1:]; {
		case c.command != nil && rand.IntN(3) > 0:
			l.writeByRedis(s, c)
		case len(later) > 0 && rand.IntN(3) == 0: // often on two shards
			l.p.countSQLError(l.writeBySQL(s, nil, c, later[rand.IntN(len(later))]))
		default:
			l.p.countSQLError(l.writeBySQL(s, nil, c))
		}
	}
}

func (l *resultLoad) writeByRedis(s *rig.Sidecar, c *counter) {
	w, err := open(s.Redis)
	if err != nil {
		l.p.count("write " + codeClosed)
		return
	}
	defer w.close()
	c.begin()
	if w.send(l.p.patience, c.command) != nil {
		l.p.count("write " + codeClosed)
	} else if v, err := w.reply(); err != nil {
		l.p.count("write " + codeClosed)
	} else if !l.p.failed("write", v) {
		c.acknowledge(v.Int)
		l.byRedis.Add(1)
	}
}

// writeBySQL raises counters in one transaction, after some statements that return no rows.
func (l *resultLoad) writeBySQL(s *rig.Sidecar, statements []string, counters ...*counter) error {
	ctx, cancel := context.WithTimeout(context.Background(), l.p.patience)
	defer cancel()
	for _, c := range counters {
		number := strconv.FormatInt(c.begin(), 10)
		for _, text := range c.statements {
			statements = append(statements, strings.ReplaceAll(text, writeNumber, number))
		}
	}
	if len(statements) > 1 {
		statements = slices.Concat([]string{"begin"}, statements, []string{"commit"})
	}
	values, err := onSidecar(ctx, s, statements...)
	switch {
	case err != nil:
	case len(values) != len(counters):
		l.p.fault("%q gave %v", statements, values)
	default:
		for i, c := range counters {
			c.acknowledge(values[i])
		}
		l.bySQL.Add(1)
	}
	return err
}

// reader reads through one sidecar for a while, then through another one.
func (l *resultLoad) reader() {
	for l.p.pause(readThink) {
		l.countReadError(l.session(l.p.c.Sidecars[rand.IntN(len(l.p.addrs))]))
	}
}

// A resultSession sends its statements by the simple protocol, or prepared under the index of their query.
type resultSession struct {
	*pgproto3.Frontend
	load     *resultLoad
	sidecar  string
	prepared bool
	narrowed map[*resultQuery]bool
}

// session pauses only after a slow batch. A reader that did not would load the shards most just when they fail.
func (l *resultLoad) session(s *rig.Sidecar) error {
	ctx, cancel := context.WithTimeout(context.Background(), l.p.patience)
	defer cancel()
	conn, err := pgconn.Connect(ctx, s.DSN())
	if err != nil {
		return err
	}
	socket := conn.Conn()
	defer socket.Close()
	narrowed, err := l.narrowedQueries(ctx, conn)
	r := resultSession{pgproto3.NewFrontend(socket, socket), l, s.Name, rand.IntN(2) == 0, narrowed}
	for i := 0; r.prepared && err == nil && i < len(l.queries); i++ {
		_, err = conn.Prepare(ctx, strconv.Itoa(i), l.queries[i].text, nil)
	}
	if err == nil { // after a slow write, conn reads on in the background, and would take replies away
		err = conn.SyncConn(ctx)
	}
	for end := time.Now().Add(3 * second); err == nil && l.p.running() && time.Now().Before(end); {
		begun := time.Now()
		if err = socket.SetDeadline(begun.Add(l.p.patience)); err == nil {
			err = r.readBatch()
		}
		if took := time.Since(begun); took > time.Duration(l.readers)*slowBatch && !l.p.pause(min(2*took, second)) {
			break
		}
	}
	return err
}

// A resultRead is a statement that has been sent.
type resultRead struct {
	query *resultQuery
	id    string
	least [2]int64 // by column
}

func (r *resultSession) readBatch() error {
	var batch [resultBatch]resultRead
	l, begun := r.load, r.load.p.elapsed()
	var n, user int
	for i := range batch {
		if i%resultRepeats == 0 {
			n, user = rand.IntN(len(l.queries)), rand.IntN(len(l.ids))
		}
		read := resultRead{query: l.queries[n], id: l.ids[user]}
		for column, counters := range read.query.columns[read.id] {
			for _, c := range counters {
				read.least[column] += c.least.Load()
			}
		}
		if batch[i] = read; r.prepared {
			r.SendBind(&pgproto3.Bind{PreparedStatement: strconv.Itoa(n), Parameters: read.query.parameters(read.id)})
			r.SendExecute(&pgproto3.Execute{})
			r.SendSync(&pgproto3.Sync{})
		} else {
			r.SendQuery(&pgproto3.Query{String: read.query.with(read.id)})
		}
	}
	err := r.Flush()
	for i := 0; err == nil && i < len(batch); i++ {
		err = r.receive(batch[i], begun)
	}
	return err
}

// receive checks the answer to one statement. It returns only the errors of the connection.
func (r *resultSession) receive(read resultRead, begun time.Duration) error {
	for rows := 0; ; {
		message, err := r.Receive()
		switch m := message.(type) {
		case nil:
			return err
		case *pgproto3.DataRow:
			rows++
			r.check(read, m.Values, begun)
		case *pgproto3.CommandComplete:
			read.query.reads.Add(1)
			if r.narrowed[read.query] {
				read.query.narrowed.Add(1)
			}
			if rows != 1 {
				r.load.p.fault("%s gave %d rows for %s through %s", read.query.text, rows, read.id, r.sidecar)
			}
		case *pgproto3.ErrorResponse:
			r.load.countReadError(pgconn.ErrorResponseToPgError(m))
		case *pgproto3.ReadyForQuery:
			return nil
		}
	}
}

func (r *resultSession) check(read resultRead, row [][]byte, begun time.Duration) {
	l, columns := r.load, read.query.columns[read.id]
	describe := func() string {
		return fmt.Sprintf("%s gave %s for %s through %s, from %v to %v",
			read.query.text, row, read.id, r.sidecar, begun, l.p.elapsed())
	}
	if len(row) != len(columns) {
		l.p.fault("other columns: %s", describe())
		return
	}
	for i, counters := range columns {
		var most int64
		for _, c := range counters {
			most += c.most.Load()
		}
		switch value, err := strconv.ParseInt(string(row[i]), 10, 64); {
		case err != nil || value > most:
			l.p.fault("invented: %s; column %d is at most %d", describe(), i+1, most)
		case value < read.least[i]:
			l.foundStale("%s; %d was acknowledged for column %d", describe(), read.least[i], i+1)
		}
	}
}
