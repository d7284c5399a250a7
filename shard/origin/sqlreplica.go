package origin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/failpoint"
	"ringside/internal/pgpool"
	"ringside/shard"
)

const (
	// replayPatience is how long CatchUp waits for a replica's replay.
	replayPatience = replayLooks * time.Millisecond
	// looksAtOnce is how many looks one statement of CatchUp takes. The session is free for a Ping after each.
	looksAtOnce = 2
)

// flushSQL is a transaction whose commit flushes the log, and waits for no standby. A write must be appended.
const flushSQL = `select set_config('synchronous_commit', 'local', true), `

var errUnheard = errors.New("has not answered yet")

// sqlReplica is a replica as the SQL port uses it. It implements pgpool.Replica by the rule that loads of rows have.
// The position is read in ringside's own session, since a client's role may not see which timeline a standby follows.
type sqlReplica struct {
	replica *replica
	primary *pool
}

func (s sqlReplica) Name() string             { return s.replica.pool.name }
func (s sqlReplica) Clients() *pgpool.Clients { return s.replica.pool.sessions.Clients() }
func (s sqlReplica) Note(fault error)         { s.replica.noteStatement(fault) }

func (s sqlReplica) Want() error {
	replayed := s.replica.want(time.Now())
	if refusal := s.replica.pool.sessions.Refusal(); refusal != nil {
		return causeOf(refusal)
	}
	if replayed == 0 {
		return s.replica.obstacle()
	}
	return nil
}

// causeOf returns why a replica's pool refuses sessions, without the replica's name. A promotion has the same words
// whether a poll or a login has found it.
func causeOf(refusal error) error {
	if errors.Is(refusal, pgconn.ErrPrimaryConnection) {
		return errNotStreaming
	}
	if down, ok := errors.AsType[*shard.DownError](refusal); ok && down.Err != nil {
		return down.Err
	}
	return refusal
}

func (s sqlReplica) Ping(ctx context.Context) error {
	return s.replica.pool.run(ctx, pgpool.Batch, func(ctx context.Context, conn *pgx.Conn) error {
		return conn.Ping(ctx)
	})
}

func (s sqlReplica) CatchUp(ctx context.Context, marked func()) (pgpool.Replayed, error) {
	earlier := s.replica.want(time.Now())
	if earlier == 0 {
		return pgpool.Replayed{}, s.replica.obstacle()
	}
	var mark position
	var unflushed bool
	err := s.primary.run(ctx, pgpool.Batch, func(ctx context.Context, conn *pgx.Conn) (err error) {
		mark, unflushed, err = s.primary.marks.read(ctx, s.primary, conn)
		return explainPosition(err)
	})
	if err != nil {
		err = fmt.Errorf("the primary does not say where its log ends: %w", err)
		s.replica.noteReplay(err)
		return pgpool.Replayed{}, err
	}
	marked()
	if failpoint.Without(failpoint.Mark) {
		mark.lsn, earlier = 0, 0
	}
	server, err := s.await(ctx, mark, earlier, unflushed)
	s.replica.noteReplay(err)
	return pgpool.Replayed{Position: mark.lsn, Server: server}, err
}

// await returns the server that has replayed the mark. earlier is that of position.covers.
//
// A primary sends only what it has flushed. It may leave the rest for 200 ms after an asynchronous commit, and for
// 15 s after a write without a commit. So await has it flushed, unless another commit does that within the first looks.
func (s sqlReplica) await(ctx context.Context, mark position, earlier int64, unflushed bool) (string, error) {
	for deadline := time.Now().Add(replayPatience); ; {
		at, server, err := s.look(ctx, mark)
		if err != nil {
			return "", err
		}
		err = at.covers(mark, earlier)
		if !errors.Is(err, errBehind) {
			return server, err
		}
		if unflushed {
			unflushed = false
			if err := s.flush(ctx); err != nil {
				return "", fmt.Errorf("the primary does not flush its log: %w", err)
			}
		} else if time.Now().After(deadline) {
			return "", errBehind
		}
	}
}

// look waits briefly for the mark, and returns the replica's position and server.
func (s sqlReplica) look(ctx context.Context, mark position) (at position, server string, err error) {
	err = s.replica.pool.run(ctx, pgpool.Batch, func(ctx context.Context, conn *pgx.Conn) error {
		var batch pgx.Batch
		batch.Queue(awaitSQL, mark.lsn, looksAtOnce)
		batch.Queue(`select ` + replayedSQL + `, ` + pgpool.ServerSQL).QueryRow(func(row pgx.Row) error {
			return row.Scan(at.columns(&server)...)
		})
		return explainPosition(conn.SendBatch(ctx, &batch).Close())
	})
	return at, server, err
}

// flush has the primary flush its log.
func (s sqlReplica) flush(ctx context.Context) error {
	return s.primary.run(ctx, pgpool.Batch, func(ctx context.Context, conn *pgx.Conn) error {
		return pgpool.FirstOffered(conn, func(write string) error {
			_, err := conn.Exec(ctx, flushSQL+write)
			return err
		}, pgpool.EmitMessageSQL, pgpool.WriteWALSQL)
	})
}

// obstacle returns why want has found the replica not worth trying.
func (r *replica) obstacle() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return cmp.Or(r.pollFault, r.fault, errUnheard)
}

// noteReplay takes the outcome of a wait for a mark, which many statements may share.
func (r *replica) noteReplay(err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.restAfter(err)
}

// noteStatement counts a statement of a SQL client. Its fault may be that of one role, so the replica does not rest.
func (r *replica) noteStatement(fault error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.loads.count(fault)
	r.sqlFault = fault
}
