package mover

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"ringside/internal/each"
	"ringside/shard"
)

const (
	// maxBatchBytes bounds the rows that a batch reads by COPY, since it keeps them in memory.
	maxBatchBytes = 64 << 20
	// codeRowChanged is the SQLSTATE by which a batch ends itself when the part's row is not as its driver has seen it.
	codeRowChanged = "RSM01"
)

// batch is statements that go to a shard in one round trip. Unlike a pgx.Batch it may contain COPY.
type batch struct{ statements []*statement }

// statement is one statement of a batch, and after the round trip its result.
type statement struct {
	sql    string
	input  *statement // of COPY FROM STDIN: the COPY TO STDOUT, in an earlier batch, whose output it takes
	rows   [][]string
	output []byte
}

// scan reads the first values, numbers or booleans, of a statement that returns one row.
func (s *statement) scan(into ...any) error {
	_, err := fmt.Sscan(strings.Join(s.rows[0], " "), into...)
	return err
}

func (b *batch) add(sql string) *statement {
	s := &statement{sql: sql}
	b.statements = append(b.statements, s)
	return s
}

// begin starts a transaction as side.transaction does. The first value of the result is a position in its WAL.
func (b *batch) begin(limit time.Duration) *statement {
	b.add(beginSQL)
	// It may have to idle for Config.Block. If this driver stops, the next one ends it (side.supersede).
	b.add(`set local idle_in_transaction_session_timeout = ` + milliseconds(stepTimeout))
	return b.add(setUpSQL(limit))
}

// change makes a step from the row that the driver has last seen, and returns the row that results. The batch fails
// with shard.ErrMoveState if the shard has another row by then (I1).
func (b *batch) change(s *side, step shard.MoveStep) (shard.MoveRow, error) {
	after, err := s.row.After(step, s.token)
	b.add(fmt.Sprintf(`do $$ begin perform from ringside.part where %s for update;
	if not found then raise 'the state of the move has changed' using errcode = '%s'; end if; end $$`,
		s.unchanged(), codeRowChanged))
	if after != s.row {
		b.add(fmt.Sprintf(`update ringside.part set state = '%s', changed_at = now() where id = %d`, after.State, s.part))
	}
	return after, err
}

// unchanged is the condition for the part's row as the driver has last seen it.
func (s *side) unchanged() string {
	return fmt.Sprintf(`(id, state, token, capture, copied) = (%d, '%s', %d, %t, %t)`,
		s.part, s.row.State, s.row.Token, s.row.Capture, s.row.Copied)
}

// send runs a batch on the present session. After an error no transaction is open.
func (s *side) send(ctx context.Context, limit time.Duration, b *batch) error {
	ctx, cancel := context.WithTimeout(ctx, limit+overdue)
	defer cancel()
	conn := s.conn.PgConn()
	var refusal error
	err := b.write(ctx, conn)
	if err == nil {
		refusal, err = b.read(ctx, conn)
	}
	if err != nil {
		cancel()
		_ = conn.Close(ctx) // it is in the middle of an exchange
		return &shardError{s.shard, err}
	}
	if refusal != nil {
		s.rollBack(ctx)
	}
	if code(refusal) == codeRowChanged {
		return shard.ErrMoveState
	}
	return s.blame(refusal)
}

// rollBack ends the transaction that a batch has left open, or else the session.
func (s *side) rollBack(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, overdue)
	defer cancel()
	if conn := s.conn.PgConn(); conn.TxStatus() != 'I' && conn.Exec(ctx, `rollback`).Close() != nil {
		_ = conn.Close(ctx) // which rolls back too
	}
}

// write sends the input of each COPY unasked. A server that has failed before the COPY discards it.
func (b *batch) write(ctx context.Context, conn *pgconn.PgConn) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	texts := each.Map(b.statements, func(s *statement) string { return s.sql })
	out := conn.Frontend()
	out.Send(&pgproto3.Query{String: strings.Join(texts, ";\n")})
	for _, s := range b.statements {
		if s.input != nil {
			out.Send(&pgproto3.CopyData{Data: s.input.output})
			out.Send(&pgproto3.CopyDone{})
		}
	}
	socket := conn.Conn()
	defer context.AfterFunc(ctx, func() { _ = socket.Close() })() // Flush then fails
	return out.Flush()
}

// read collects the results. The session is of use after a refusal, and not after an error.
func (b *batch) read(ctx context.Context, conn *pgconn.PgConn) (refusal, err error) {
	for at, bytes := 0, 0; ; {
		message, err := conn.ReceiveMessage(ctx)
		if err != nil {
			return nil, err
		}
		switch m := message.(type) {
		case *pgproto3.DataRow:
			row := each.Map(m.Values, func(value []byte) string { return string(value) })
			b.statements[at].rows = append(b.statements[at].rows, row)
		case *pgproto3.CopyData:
			if bytes += len(m.Data); bytes <= maxBatchBytes {
				b.statements[at].output = append(b.statements[at].output, m.Data...)
			} else if refusal == nil {
				refusal = &putOff{"more than " + size(maxBatchBytes) + " of rows changed just before it: lessen the writes"}
			}
		case *pgproto3.CommandComplete:
			at++
		case *pgproto3.ErrorResponse:
			refusal = pgconn.ErrorResponseToPgError(m)
		case *pgproto3.ReadyForQuery:
			return refusal, nil
		}
	}
}
