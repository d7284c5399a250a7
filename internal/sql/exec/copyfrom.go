package exec

import (
	"bytes"
	"cmp"
	"slices"

	"ringside/internal/each"
	"ringside/internal/sql/bind"
	"ringside/internal/sql/plan/copying"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/wire"
	"ringside/shard/origin"
)

const (
	// firstBatch is how much data is held back to learn whether a load is large.
	firstBatch = 1 << 20
	// laterBatch is how much is then split at a time, unless the client pauses.
	laterBatch = 64 << 10
	// bulkRows is the number of rows for each shard from which origin.BeginLoadSQL costs less than the guard.
	bulkRows = 1500
)

var beginLoadStatement = wire.Own(origin.BeginLoadSQL)

// loader runs COPY FROM STDIN on every shard that has rows, and deals the client's rows out to them. It takes them in
// batches, and no further one while a shard is behind, so its memory is bounded.
//
// The sidecar's map decides where a row goes. Whether that shard owns it is checked by the guard, at commit.
type loader struct {
	x     *Execution
	st    *copying.Statement
	table bind.Relation
	plan  *copying.Load

	targets []*target          // in the order of ShardsWith
	byShard map[string]*target // the same
	copied  int64              // rows of the shards' COPYs that have ended

	splitter *copying.Splitter
	unsplit  int  // bytes that it was fed since the last batch
	begun    bool // the first batch has been dealt out
	pauses   bool // a COPY has to be begun again for each batch, so batches stay large
	header   *copying.Row
	keys     bind.KeyReader

	// Memory that is reused from batch to batch.
	rows    []copying.Row
	ids     []int64 // for each row, one for each of plan.Drawn
	scratch []byte
}

// target is the COPY of one shard.
type target struct {
	session Session
	cursor  *Cursor
	stream  *copying.Stream
	open    bool // the session was sent COPY, and not the end of its data
}

func (x *Execution) copyFrom(st *copying.Statement, table bind.Relation, columns []string) error {
	l := &loader{x: x, st: st, table: table, byShard: map[string]*target{}}
	x.noteRandom(table, columns)
	sessions, err := x.enlist(ShardsWith(x.topology, nil)...)
	if err != nil {
		return err
	}
	for _, session := range sessions {
		t := &target{session: session}
		l.targets, l.byShard[session.Shard()] = append(l.targets, t), t
	}
	if err := l.run(columns); err != nil {
		return l.stop(err)
	}
	x.finish(copyTag(l.copied))
	return nil
}

func (l *loader) run(columns []string) error {
	load, refusal := l.st.Load(l.table, columns)
	refusal = cmp.Or(refusal, l.st.CheckFilter(l.x.schema, l.x.dialect.SearchPath))
	if l.plan = load; refusal != nil {
		l.plan = &copying.Load{}
	}
	// One shard goes first. Its server judges the statement before the sidecar does, and takes the table's lock where
	// DDL takes it first.
	if err := cmp.Or(l.start(l.targets[:1]), refusal); err != nil {
		return err
	}
	if err := l.start(l.targets[1:]); err != nil {
		return err
	}
	l.splitter = copying.NewSplitter(load.Format, l.x.MaxMessage)
	l.x.Client.Output().Write(copyResponse(wire.CopyIn, load.Format))
	l.x.Client.Output().Release()
	if err := l.receive(); err != nil {
		return err
	}
	l.splitter.Close()
	if err := l.deal(true); err != nil {
		return err
	}
	return l.end(l.targets)
}

// start begins COPY on shards, and waits until they take data.
func (l *loader) start(targets []*target) error {
	for _, t := range targets {
		t.cursor = l.x.startCopy(t.session, cmp.Or(l.plan.SQL, string(l.x.statement.SQL)))
		t.stream, t.open = copying.NewStream(l.plan), true
		if l.header != nil {
			_ = t.stream.Add(l.header, nil) // only an id can fail
		}
	}
	return l.waitForEach(targets, func(t *target) bool { return t.session.Copying() })
}

// end completes COPY on shards.
func (l *loader) end(targets []*target) error {
	for _, t := range targets {
		t.close(true)
	}
	if err := l.waitForEach(targets, func(t *target) bool { return !t.session.Busy() }); err != nil {
		return err
	}
	l.copied += each.Sum(targets, func(t *target) int64 { return t.cursor.count() })
	return nil
}

// waitForEach lets the loop run until ready holds for all targets, or trouble has an error.
func (l *loader) waitForEach(targets []*target, ready func(*target) bool) error {
	for {
		if err := l.trouble(); err != nil || !slices.ContainsFunc(targets, func(t *target) bool { return !ready(t) }) {
			return err
		}
		l.x.Task.Suspend()
	}
}

// trouble returns why the load cannot go on. It leaves a shard's error in its session, where stop finds it.
func (l *loader) trouble() error {
	if err := l.x.Task.Interrupted(); err != nil {
		return err
	}
	if slices.ContainsFunc(l.targets, func(t *target) bool { return t.session.Failed() }) {
		return errShardFailed
	}
	return nil
}

// receive reads the client's messages up to CopyDone.
func (l *loader) receive() error {
	for {
		m, err := l.nextMessage()
		if err != nil {
			return err
		}
		switch body := m.Body(); m.Kind() {
		case wire.CopyData:
			err = l.feed(body.Rest)
		case wire.CopyDone:
			return nil
		case wire.CopyFail:
			failed := sqlerr.Refuse(sqlerr.Cancelled, "", "COPY from stdin failed: %s", body.Text())
			return cmp.Or(l.deal(true), l.at(l.splitter.Line(), failed))
		}
		if err != nil {
			return err
		}
	}
}

// nextMessage returns the client's next message. Before it waits for the client, it passes on what it has.
func (l *loader) nextMessage() (wire.Message, error) {
	for {
		if err := l.trouble(); err != nil {
			return nil, err
		}
		switch m := l.x.Client.PollCopy(); {
		case m != nil:
			return m, nil
		case l.x.Task.Interrupted() != nil:
		case l.unsplit > 0 && l.batchSize() == laterBatch:
			if err := l.deal(false); err != nil {
				return nil, err
			}
		default:
			l.x.Client.AwaitInput()
		}
	}
}

func (l *loader) batchSize() int {
	if !l.begun || l.pauses {
		return firstBatch
	}
	return laterBatch
}

func (l *loader) feed(data []byte) error {
	for piece := range slices.Chunk(data, laterBatch) {
		l.splitter.Feed(piece)
		if l.unsplit += len(piece); l.unsplit >= l.batchSize() {
			if err := l.deal(false); err != nil {
				return err
			}
		}
	}
	return nil
}

// deal sends the whole rows that have arrived to their shards, and waits until those have room for more. last says
// that no more will arrive.
func (l *loader) deal(last bool) error {
	malformed := l.split()
	if !l.begun && malformed == nil && (!last || len(l.rows) >= bulkRows*len(l.targets)) {
		if err := l.beginBulk(); err != nil {
			return err
		}
	}
	l.begun = true
	if err := l.drawIDs(); err != nil {
		return err
	}
	for i, n := 0, len(l.plan.Drawn); i < len(l.rows); i++ {
		if err := l.route(&l.rows[i], l.ids[i*n:][:n]); err != nil {
			return err
		}
	}
	if malformed != nil {
		return malformed
	}
	for _, t := range l.targets {
		t.flush()
	}
	return l.waitForEach(l.targets, func(t *target) bool { return !t.session.Full() })
}

// split fills l.rows. A header goes to every shard. The error is about the line after the rows.
func (l *loader) split() error {
	l.rows, l.unsplit = l.rows[:0], 0
	var row copying.Row
	for {
		switch found, err := l.splitter.Next(&row); {
		case err != nil:
			return l.at(l.splitter.Line(), err)
		case !found:
			return nil
		case row.Kind == copying.Header:
			l.header = new(row)
			l.header.Bytes = bytes.Clone(row.Bytes)
			for _, t := range l.targets {
				_ = t.stream.Add(l.header, nil) // only an id can fail
			}
		default:
			l.rows = append(l.rows, row)
		}
	}
}

// beginBulk has the guard skip the rows. A session takes no statement during COPY, so that is begun again, before its
// first row.
func (l *loader) beginBulk() error {
	if l.header == nil && (l.plan.Format.Header || l.plan.Format.Binary) {
		return nil // it is still arriving, and a COPY without it would fail
	}
	if err := l.end(l.targets); err != nil {
		return err
	}
	for _, t := range l.targets {
		t.session.Post(beginLoadStatement, wire.BinaryArguments([]byte(l.st.Name())))
	}
	return l.start(l.targets)
}

// route adds a row to the stream of its shard.
func (l *loader) route(row *copying.Row, ids []int64) error {
	value, binary := l.keyOf(row, ids)
	key, ok := l.keys.Stored(l.table, value, 0, binary, l.plan.Format.UTF8)
	t := l.targets[0]
	if ok {
		t = l.byShard[OwnerOf(l.x.topology, key)]
		t.session.Claim(key)
	}
	if err := t.stream.Add(row, ids); err != nil {
		return l.at(row.Line, err)
	}
	if ok || value == nil && l.plan.Filters && !l.plan.Nullable { // the shard drops the row, or refuses it
		return nil
	}
	// Most such rows are wrong in a way that the shard can put into the server's own words.
	t.close(true)
	if value == nil && l.plan.Nullable {
		return l.at(row.Line, sqlerr.Refuse(sqlerr.NotNull, "", "null value in the shard key %q of relation %q",
			l.table.Column, l.st.Table))
	}
	return l.at(row.Line, sqlerr.Refuse(sqlerr.NotSupported,
		"Give each row a plain value for it, in UTF8 unless it is ASCII.",
		"COPY cannot be spread over several shards: the shard key %s of a row cannot be read", l.table.Column))
}

func (t *target) flush() {
	if data := t.stream.Data; len(data) > 0 && t.open {
		t.session.SendCopyData(data)
	}
	t.stream.Data = t.stream.Data[:0]
}

// close sends the rest of the data, and CopyDone or CopyFail.
func (t *target) close(complete bool) {
	if !t.open {
		return
	}
	t.flush()
	t.session.EndCopy(complete)
	t.open = false
}
