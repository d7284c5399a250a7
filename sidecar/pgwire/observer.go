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
	// hashedShape is how much of a scanner's shape tells it from others: as much as its normalized text is made of.
	hashedShape = 64 << 10
	// Slow statements are handed over together, since all statements are slow when the machine is overloaded.
	slowBatch = 128
	slowDelay = 20 * time.Millisecond
)

// observer takes the records of all clients' statements to the counters, the table of shapes and the slow log. It
// belongs to the event loop.
type observer struct {
	loop    *evloop.Loop
	counts  *sqlstats.Statements
	table   sqlstats.Table
	slowLog SlowLog // may be nil
	slow    []sqlstats.Slow

	// recent spares most statements their normalization. It is indexed by the hash of the scanner's shape.
	recent [2048]struct {
		hash  uint64
		shape *sqlstats.Shape
		form  *sqlstats.Form
	}
	seed    maphash.Seed
	text    []byte
	unknown *sqlstats.Shape // of a text that does not parse, and of an error outside of any statement
	cursor  *sqlstats.Shape // of an Execute whose portal no Bind has made
}

func newObserver(loop *evloop.Loop, counts *sqlstats.Statements, slowLog SlowLog) *observer {
	o := &observer{loop: loop, counts: counts, slowLog: slowLog, seed: maphash.MakeSeed()}
	o.unknown = o.table.Shape([]byte("(no valid statement)"))
	o.cursor = o.table.Shape([]byte("(Execute of a cursor)"))
	return o
}

// shapeOf returns no shape for an empty statement, and a form only for a query. path is the client's search path.
func (o *observer) shapeOf(st *exec.Statement, path []string) (*sqlstats.Shape, *sqlstats.Form) {
	switch {
	case st == nil:
		return o.cursor, nil
	case st.Plan == nil:
		return nil, nil
	case st.Plan.Unparsed: // its quotes may be wrong, and so its strings may look like words
		return o.unknown, nil
	}
	scanned := st.Scanned.Shape
	hash := maphash.Bytes(o.seed, scanned[:min(len(scanned), hashedShape)])
	if hint := st.Scanned.Hint; hint.Shard != nil { // a form has the kind of its hint, which the scanner's shape lacks
		hash++
	} else if hint.Key != nil {
		hash--
	}
	recent := &o.recent[hash%uint64(len(o.recent))]
	if recent.hash != hash || recent.shape == nil {
		o.text = st.Scanned.AppendNormalized(o.text[:0])
		recent.hash, recent.shape, recent.form = hash, o.table.Shape(o.text), nil
	}
	if st.Is(plan.Query) && (recent.form == nil || !recent.form.Serves(path)) {
		// The code of a DO block is a literal, so its form would tell nothing.
		if o.text = o.text[:0]; len(scanned) <= hashedShape && len(st.Scanned.Text) < exec.LongText && !st.Plan.IsBlock() {
			o.text = st.Scanned.AppendForm(o.text)
		}
		recent.form = o.table.Form(o.text, path)
	}
	return recent.shape, recent.form
}

// add takes the record of a statement of c that has ended at a time.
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

func (o *observer) handOverSlow() {
	if len(o.slow) > 0 {
		o.slowLog.NoteSlowSQL(o.slow)
		o.slow = nil
	}
}
