package pgwire

import (
	"hash/maphash"
	"time"

	"ringside/internal/evloop"
	"ringside/internal/sql/exec"
	"ringside/internal/sql/plan"
	"ringside/sidecar/internal/sqlstats"
)

const (
	// hashedShape is how many bytes of a statement's shape, which is its text without the literals, are hashed to tell
	// it from others. A statement's normalized text is made of no more than these.
	hashedShape = 64 << 10
	// slowBatch is how many slow statements are collected before the slow log gets them. They are handed over together,
	// since all statements are slow when the machine is overloaded.
	slowBatch = 128
	// slowDelay is the longest that a slow statement waits for others to be collected, before the slow log gets it.
	slowDelay = 20 * time.Millisecond
)

// observer takes the records of all clients' statements to the counters, the statistics by statement text and the slow
// log. It belongs to the event loop.
type observer struct {
	// loop is the engine's event loop, which supplies the clock and the timers.
	loop *evloop.Loop
	// counts are the event loop's totals over all statements.
	counts *sqlstats.Statements
	// table has the statistics of each shape, which is a statement's text without its literals.
	table sqlstats.Table
	// slowLog takes the slow statements. It may be nil.
	slowLog SlowLog
	// slow has the slow statements that slowLog has not been given yet.
	slow []sqlstats.Slow

	// recent caches the entries of table for recent statements, so that most statements need not be normalized. It is
	// indexed by the hash of a statement's text without its literals.
	recent [2048]struct {
		// hash is the whole hash of the statement's text without its literals. It tells apart the statements that share
		// an index.
		hash uint64
		// shape has the statistics of the statements whose text has that hash. It is nil while this element is unused.
		shape *sqlstats.Shape
		// form counts the query under its whole text, with stand-ins for the values, and under the search path that it
		// last had. That is enough to work out later which shards the query needs. form may be nil.
		form *sqlstats.Form
	}
	// seed is the seed of the hashes in recent.
	seed maphash.Seed
	// text is the buffer in which a statement's text is rewritten without its literals, for the statistics.
	text []byte
	// unknown is the row of the statistics under which a text that does not parse is counted, and so is an error
	// outside of any statement.
	unknown *sqlstats.Shape
	// cursor is the row of the statistics under which an Execute is counted if no Bind has made its portal, as for a
	// cursor of DECLARE.
	cursor *sqlstats.Shape
}

// newObserver returns an observer that adds to counts. slowLog may be nil.
func newObserver(loop *evloop.Loop, counts *sqlstats.Statements, slowLog SlowLog) *observer {
	o := &observer{loop: loop, counts: counts, slowLog: slowLog, seed: maphash.MakeSeed()}
	o.unknown = o.table.Shape([]byte("(no valid statement)"))
	o.cursor = o.table.Shape([]byte("(Execute of a cursor)"))
	return o
}

// shapeOf returns the two entries of the statistics under which st is counted. The Shape is for its text without the
// literals, and is nil for an empty statement. The Form is for its whole text with stand-ins for the values, under the
// client's search path, which is path. That is enough to work out later which shards st needs. The Form is nil unless
// st is routed to shards. A nil st stands for the Execute of a cursor.
func (o *observer) shapeOf(st *exec.Statement, path []string) (*sqlstats.Shape, *sqlstats.Form) {
	switch {
	case st == nil:
		return o.cursor, nil
	case st.Plan == nil:
		return nil, nil
	case st.Plan.Unparsed:
		// The text must not be shown: its quotes may be wrong, and so its strings may look like words.
		return o.unknown, nil
	}
	scanned := st.Scanned.Shape
	hash := maphash.Bytes(o.seed, scanned[:min(len(scanned), hashedShape)])
	// A form includes the kind of its routing hint. The scanner's shape lacks that, so the hash is varied.
	if hint := st.Scanned.Hint; hint.Shard != nil {
		hash++
	} else if hint.Key != nil {
		hash--
	}
	recent := &o.recent[hash%uint64(len(o.recent))]
	if recent.hash != hash || recent.shape == nil {
		o.text = st.Scanned.AppendNormalized(o.text[:0])
		recent.shape = o.table.Shape(o.text)
		recent.hash = hash
		recent.form = nil
	}
	if st.Is(plan.Query) && (recent.form == nil || !recent.form.Serves(path)) {
		o.text = o.text[:0]
		// The code of a DO block is a literal, so its form would tell nothing.
		if len(scanned) <= hashedShape && len(st.Scanned.Text) < exec.LongText && !st.Plan.IsBlock() {
			o.text = st.Scanned.AppendForm(o.text)
		}
		recent.form = o.table.Form(o.text, path)
	}
	return recent.shape, recent.form
}

// add counts the record r of a statement of c that has ended at the time at. If the statement was slow, add also queues
// it for the slow log.
func (o *observer) add(r *sqlstats.Record, c *client, at time.Time) {
	o.counts.Add(r)
	o.table.Add(r)
	if o.slowLog == nil || r.Took < o.slowLog.SlowFrom() {
		return
	}
	o.counts.Slow++
	o.slow = append(o.slow, sqlstats.Slow{
		Record: *r, At: at, Client: c.conn.RemoteAddr(), User: c.User, Application: c.ApplicationName(),
	})
	switch len(o.slow) {
	case 1:
		o.loop.AfterFunc(slowDelay, o.handOverSlow)
	case slowBatch:
		o.handOverSlow()
	}
}

// handOverSlow gives the queued slow statements to the slow log.
func (o *observer) handOverSlow() {
	if len(o.slow) > 0 {
		o.slowLog.NoteSlowSQL(o.slow)
		o.slow = nil
	}
}
