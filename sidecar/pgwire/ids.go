package pgwire

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"slices"

	"ringside/internal/ids"
	"ringside/internal/sql/bind"
	"ringside/internal/sql/plan/insert"
	"ringside/shard"
)

// This file gives new rows the values of the home shard's sequences, and keeps the client's own use of them right.

var nextValuesStatement = ownStatement(`select pg_catalog.nextval($1::pg_catalog.oid)
from pg_catalog.generate_series(1, $2::pg_catalog.int4)`)

// nextIDs returns values of the sequence of a column. If the sidecar's own session cannot draw them, as while the
// sequence is locked or used up, the client's session does: it waits or fails as it would on a single server.
func (w *worker) nextIDs(r ids.Request) (values []int64, err error) {
	if !w.drawsInSession() {
		if values, err = w.drawAside(r); err != nil || len(values) == r.Count {
			return values, err
		}
	}
	return w.drawInSession(r, values)
}

// drawAside takes values from a block, or from a session of the sidecar's own. It returns too few if that is refused.
func (w *worker) drawAside(r ids.Request) ([]int64, error) {
	w.noteDrawn(r.Sequence)
	values := w.e.deps.IDs.Begin(r)
	if len(values) == r.Count {
		return values, nil
	}
	var err error
	w.offload(func(ctx context.Context) {
		ctx, cancel := context.WithTimeout(ctx, w.e.cfg.QueryWait)
		defer cancel()
		values, err = w.e.deps.IDs.Complete(ctx, r, values)
	})
	if _, down := errors.AsType[*shard.DownError](err); !down {
		err = w.interrupted()
	}
	if err != nil {
		return nil, err
	}
	return values, nil
}

// drawsInSession reports whether the transaction may have changed a sequence. Blocks are then out of date, and another
// session would wait for the transaction's lock.
func (w *worker) drawsInSession() bool {
	return w.c.tx.setsSequence || w.c.tx.effects.Has(bind.Alters)
}

// drawInSession appends the values that are missing, from the transaction's session on the home shard.
func (w *worker) drawInSession(r ids.Request, values []int64) ([]int64, error) {
	w.noteDrawn(r.Sequence)
	home, err := w.include(w.e.deps.Topology.Current().Home())
	switch {
	case err != nil:
		return nil, err
	case home.copying:
		return nil, refuse(stateNotSupported, "Give the column values, or let ringside's role use its sequence.",
			"ids cannot be drawn in the client's session during COPY")
	}
	if err := w.checkSequences(home); err != nil {
		return nil, err
	}
	home.effects |= bind.Traces
	w.limitLockWaits(home)
	return w.e.deps.IDs.CompleteBy(r, values, func(n int) ([]int64, error) {
		rows, err := w.fetch(home, nextValuesStatement,
			binary.BigEndian.AppendUint32(nil, r.Sequence), binary.BigEndian.AppendUint32(nil, uint32(n)))
		drawn := make([]int64, len(rows))
		for i, row := range rows {
			drawn[i] = int64(binary.BigEndian.Uint64(row[0]))
		}
		if err == nil && len(drawn) > 0 {
			w.offload(func(ctx context.Context) { err = w.e.deps.IDs.MarkDrawn(ctx, r.Sequence, drawn[len(drawn)-1]) })
		}
		return drawn, errors.Join(err, w.interrupted())
	})
}

// checkSequences precedes nextval in a client's session. On the home shard it waits until the sequences are raised, if
// the server has a new incarnation. Once is enough, since the next one ends the session.
func (w *worker) checkSequences(be *backend) (err error) {
	t := w.e.deps.Topology.Current()
	if be.sequencesChecked || len(t.Shards) == 1 || be.shard != t.Home() {
		return nil
	}
	w.offload(func(ctx context.Context) {
		ctx, cancel := context.WithTimeout(ctx, w.e.cfg.QueryWait)
		defer cancel()
		err = w.e.deps.IDs.Check(ctx)
	})
	be.sequencesChecked = err == nil
	return cmp.Or(err, w.interrupted())
}

func (w *worker) noteDrawn(sequence uint32) {
	if c := w.c; !slices.Contains(c.drawn, sequence) {
		c.drawn = append(c.drawn, sequence)
	}
}

// watchSequences notes a statement that sets a sequence. It refuses one that asks for a value which the sidecar has
// drawn for the client: the session would answer with an older one.
func (w *worker) watchSequences(be *backend, st *statement) error {
	if !be.sequencesChecked && st.plan.MayCallNextval(w.c.tx.schema) {
		if err := w.checkSequences(be); err != nil {
			return err
		}
	}
	c := w.c
	c.tx.setsSequence = c.tx.setsSequence || st.plan.Calls("setval")
	if len(c.drawn) == 0 || !st.plan.Calls("currval") && !st.plan.Calls("lastval") {
		return nil
	}
	schema := w.e.schemas.Current(w.e.deps.Topology.Current())
	if schema != nil &&
		!insert.ReadsDrawn(st.scanned.Text, c.dialect.backslashes, schema, c.dialect.session.SearchPath, c.drawn) {
		return nil
	}
	return refuse(stateNotSupported, "Read the id with INSERT ... RETURNING.",
		"currval and lastval do not know the ids that the sidecar has drawn for rows of sharded tables")
}

// dropIDs follows the end of a transaction, before the client learns of it.
func (w *worker) dropIDs() {
	if w.drawsInSession() {
		w.e.deps.IDs.Drop()
	}
}
