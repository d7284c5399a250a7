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

// nextValuesStatement allocates $2 values from the sequence with the OID $1.
var nextValuesStatement = wire.Own(`select pg_catalog.nextval($1::pg_catalog.oid)
from pg_catalog.generate_series(1, $2::pg_catalog.int4)`)

// BeginStatement starts a new statement, and records all sequences from which it may allocate. An id that the sidecar
// allocates is certain to be the client's lastval only if the statement uses no other sequence. Follow calls
// BeginStatement. Call it directly to allocate a statement's ids before Follow.
func (q *Client) BeginStatement(statement *bind.Draws) {
	q.values.endWrites()
	q.statementDraws = statement
}

// AllocateOutside allocates the requested ids outside the client's sessions: from the sidecar's stock of values
// allocated ahead, or else in one of the sidecar's own sessions. It records the last id for currval and lastval. It
// fails only with a shard.DownError, or if the client is interrupted. After any other failure, or after queryWait, it
// returns too few ids and no error, and the caller allocates the rest in the client's session.
func (q *Client) AllocateOutside(r ids.Request) ([]int64, error) {
	values := q.shared.source.Begin(r)
	if len(values) == r.Count {
		q.noteAllocated(r, values)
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
	q.noteAllocated(r, values)
	return values, nil
}

// MayBeAllocating reports whether s has yet to answer statements of the client that may allocate from the sequence, or
// set it. It is false during a COPY, since all statements before the COPY have been answered.
func (q *Client) MayBeAllocating(s *Session, sequence uint32) bool {
	v := q.inSession(s)
	if v == nil || !s.Busy() || s.Copying() {
		return false
	}
	return v.all || slices.Contains(v.sequences, sequence)
}

// AllocateIn appends the ids that values still lacks for r, by calling nextval in home, the transaction's session on
// the home shard. It waits for them, and records the last id for currval and lastval.
func (q *Client) AllocateIn(home *Session, r ids.Request, values []int64) ([]int64, error) {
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
	q.noteAllocated(r, values)
	return values, err
}

// Check returns nil if it is safe to call nextval in s, a client's session on the home shard of a cluster with several
// shards. After a failover it fails until the server's sequences have been advanced past the ids already given out. It
// asks the server only until the first success for each session, since the next failover ends the session.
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

// noteAllocated records the last of values as the client's value for lastval, and for currval of r's sequence, if
// values has all ids that r asks for.
func (q *Client) noteAllocated(r ids.Request, values []int64) {
	if len(values) == r.Count && r.Count > 0 {
		q.values.putAllocated(r.Sequence, values[r.Count-1], q.statementDraws.Only(r.Sequence) && !q.mayAllocateLate)
	}
}
