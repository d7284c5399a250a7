package sequences

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"slices"

	"ringside/internal/each"
	"ringside/internal/ids"
	"ringside/internal/sql/bind"
	"ringside/internal/sql/wire"
	"ringside/shard"
)

var nextValuesStatement = wire.Own(`select pg_catalog.nextval($1::pg_catalog.oid)
from pg_catalog.generate_series(1, $2::pg_catalog.int4)`)

// DrawFor says what else the statement may draw for which DrawAside is about to be called, if Follow has not.
func (q *Client) DrawFor(statement *bind.Draws) {
	q.values.endWrites()
	q.statement = statement
}

// DrawAside takes values from a block, or from a session of the sidecar's own. It returns too few if that is refused.
func (q *Client) DrawAside(r ids.Request) ([]int64, error) {
	values := q.shared.source.Begin(r)
	if len(values) == r.Count {
		q.noteDrawn(r, values)
		return values, nil
	}
	var err error
	q.task.Offload(func(ctx context.Context) {
		ctx, cancel := context.WithTimeout(ctx, q.shared.queryWait)
		defer cancel()
		values, err = q.shared.source.Complete(ctx, r, values)
	})
	if _, down := errors.AsType[*shard.DownError](err); !down {
		err = q.task.Interrupted()
	}
	if err != nil {
		return nil, err
	}
	q.noteDrawn(r, values)
	return values, nil
}

// MayBeDrawing reports whether s has yet to answer statements of the client that may draw from a sequence, or set it.
// A COPY that is under way has no such statement before it.
func (q *Client) MayBeDrawing(s *Session, sequence uint32) bool {
	v := q.inSession(s)
	if v == nil || !s.Busy() || s.Copying() {
		return false
	}
	return v.all || slices.Contains(v.sequences, sequence)
}

// DrawIn appends the values that are missing, from the transaction's session on the home shard.
func (q *Client) DrawIn(home *Session, r ids.Request, values []int64) ([]int64, error) {
	q.keepLatest(home)
	q.open(home).include(&bind.Draws{Others: []uint32{r.Sequence}})
	values, err := q.shared.source.CompleteBy(r, values, func(n int) ([]int64, error) {
		rows, err := home.Fetch(nextValuesStatement, wire.Int4(r.Sequence), wire.Int4(uint32(n)))
		drawn := each.Map(rows, func(row [][]byte) int64 { return int64(binary.BigEndian.Uint64(row[0])) })
		if err == nil && len(drawn) > 0 {
			q.task.Offload(func(ctx context.Context) { err = q.shared.source.MarkDrawn(ctx, r.Sequence, drawn[len(drawn)-1]) })
		}
		return drawn, errors.Join(err, q.task.Interrupted())
	})
	q.noteDrawn(r, values)
	return values, err
}

// Check precedes nextval in a client's session on the home shard of several. It waits until the sequences are raised,
// if the server has a new incarnation. Once is enough, since the next one ends the session.
func (q *Client) Check(s *Session) (err error) {
	if s.checked {
		return nil
	}
	q.task.Offload(func(ctx context.Context) {
		ctx, cancel := context.WithTimeout(ctx, q.shared.queryWait)
		defer cancel()
		err = q.shared.source.Check(ctx)
	})
	s.checked = err == nil
	return cmp.Or(err, q.task.Interrupted())
}

func (q *Client) noteDrawn(r ids.Request, values []int64) {
	if len(values) == r.Count && r.Count > 0 {
		q.values.draw(r.Sequence, values[r.Count-1], q.statement.Only(r.Sequence) && !q.drawsLate)
	}
}
