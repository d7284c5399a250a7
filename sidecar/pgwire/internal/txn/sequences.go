package txn

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"

	"ringside/internal/ids"
	"ringside/internal/sql/bind"
	"ringside/internal/sql/exec"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/wire"
	"ringside/shard"
)

// sequences gives a client's new rows the values of the home shard's sequences, and keeps the client's own use of them
// right. It implements exec.Sequences.
type sequences struct {
	c *Client

	values    lastValues
	pending   []*sessionValues // that values lacks so far
	statement *bind.Draws      // of the statement for which ids are drawn
	batchAt   uint64           // the clock of values when the batch began
}

var nextValuesStatement = wire.Own(`select pg_catalog.nextval($1::pg_catalog.oid)
from pg_catalog.generate_series(1, $2::pg_catalog.int4)`)

// Next returns values of the sequence of a column. If the sidecar's own session cannot draw them, as while the
// sequence is locked or used up, the client's session does: it waits or fails as it would on a single server.
func (q *sequences) Next(r ids.Request) (values []int64, err error) {
	if !q.drawsInSession() {
		if values, err = q.drawAside(r); err != nil || len(values) == r.Count {
			return values, err
		}
	}
	return q.drawInSession(r, values)
}

// NextInSession is Next for a sequence that only the client's role may use.
func (q *sequences) NextInSession(r ids.Request) ([]int64, error) { return q.drawInSession(r, nil) }

// drawAside takes values from a block, or from a session of the sidecar's own. It returns too few if that is refused.
func (q *sequences) drawAside(r ids.Request) ([]int64, error) {
	values := q.c.m.deps.IDs.Begin(r)
	if len(values) == r.Count {
		q.noteDrawn(r, values)
		return values, nil
	}
	var err error
	q.c.task.Offload(func(ctx context.Context) {
		ctx, cancel := context.WithTimeout(ctx, q.c.m.cfg.QueryWait)
		defer cancel()
		values, err = q.c.m.deps.IDs.Complete(ctx, r, values)
	})
	if _, down := errors.AsType[*shard.DownError](err); !down {
		err = q.c.task.Interrupted()
	}
	if err != nil {
		return nil, err
	}
	q.noteDrawn(r, values)
	return values, nil
}

// drawsInSession reports whether the transaction may have changed a sequence. Blocks are then out of date, and another
// session would wait for the transaction's lock.
func (q *sequences) drawsInSession() bool {
	return q.c.tx.setsSequence || q.c.tx.effects.Has(bind.Alters)
}

// drawInSession appends the values that are missing, from the transaction's session on the home shard.
func (q *sequences) drawInSession(r ids.Request, values []int64) ([]int64, error) {
	q.c.tx.ids.inSession = true
	home, err := q.c.tx.include(q.c.m.topology().Home())
	switch {
	case err != nil:
		return nil, err
	case home.Copying():
		return nil, sqlerr.Refuse(sqlerr.NotSupported, "Give the column values, or let ringside's role use its sequence.",
			"ids cannot be drawn in the client's session during COPY")
	}
	if err := q.Check(home); err != nil {
		return nil, err
	}
	home.effects |= bind.Traces
	q.keepLatest(home)
	q.open(home).include(&bind.Draws{Others: []uint32{r.Sequence}})
	values, err = q.c.m.deps.IDs.CompleteBy(r, values, func(n int) ([]int64, error) {
		rows, err := home.Fetch(nextValuesStatement, wire.Int4(r.Sequence), wire.Int4(uint32(n)))
		drawn := make([]int64, len(rows))
		for i, row := range rows {
			drawn[i] = int64(binary.BigEndian.Uint64(row[0]))
		}
		if err == nil && len(drawn) > 0 {
			q.c.task.Offload(func(ctx context.Context) { err = q.c.m.deps.IDs.MarkDrawn(ctx, r.Sequence, drawn[len(drawn)-1]) })
		}
		return drawn, errors.Join(err, q.c.task.Interrupted())
	})
	q.noteDrawn(r, values)
	return values, err
}

// Check precedes nextval in a client's session. On the home shard it waits until the sequences are raised, if
// the server has a new incarnation. Once is enough, since the next one ends the session.
func (q *sequences) Check(session exec.Session) (err error) {
	s, t := session.(*Session), q.c.m.topology()
	if s.sequencesChecked || len(t.Shards) == 1 || s.Shard() != t.Home() {
		return nil
	}
	q.c.task.Offload(func(ctx context.Context) {
		ctx, cancel := context.WithTimeout(ctx, q.c.m.cfg.QueryWait)
		defer cancel()
		err = q.c.m.deps.IDs.Check(ctx)
	})
	s.sequencesChecked = err == nil
	return cmp.Or(err, q.c.task.Interrupted())
}

func (q *sequences) noteDrawn(r ids.Request, values []int64) {
	if len(values) == r.Count && r.Count > 0 {
		q.values.draw(r.Sequence, values[r.Count-1], q.statement.Only(r.Sequence) && !q.drawsLate())
	}
}

// drawsLate reports whether the commit may yet draw values, which would be later than all that the client has now.
func (q *sequences) drawsLate() bool { return q.c.tx != nil && q.c.tx.drawsLate }

// watch precedes each statement, and notes what it does to sequences.
func (q *sequences) watch(s *Session, st *exec.Statement, p exec.Placement) error {
	if !s.sequencesChecked && st.Plan.MayCallNextval(q.c.tx.schema) {
		if err := q.Check(s); err != nil {
			return err
		}
	}
	c := q.c
	c.tx.setsSequence = c.tx.setsSequence || st.Plan.Calls("setval")
	return q.follow(s, st, p)
}

// dropBlocks follows the end of a transaction, before the client learns of it.
func (q *sequences) dropBlocks() {
	if q.drawsInSession() {
		q.c.m.deps.IDs.Drop()
		q.c.m.uniques().DropIDs()
	}
}

// BeginBatch precedes each batch of the client.
func (q *sequences) BeginBatch() { q.batchAt = q.values.clock }

// FailBatch follows an error that the client is told of.
func (q *sequences) FailBatch() { q.values.doubt(q.batchAt) }

func (tx *Transaction) drawer() exec.Sequences { return &tx.c.sequences }
