package cdc

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"ringside/internal/each"
	"ringside/internal/pgpool"
)

const (
	closeTimeout = 500 * time.Millisecond
	// senderTimeout is how long the server waits for a word of ours before it takes the slot from us: a sidecar that is gone without its
	// machine having said so does not block those that want to take over for longer. We send one every statusEvery.
	senderTimeout = 5 * time.Second
	statusEvery   = time.Second
	writeTimeout  = 5 * time.Second
	// advanceTimeout bounds the advancing of a slot, which reads the log from the slot's restart position.
	advanceTimeout = 10 * time.Minute
)

// stream is a replication connection, outside of the pools and of their budget: it takes one of the server's max_wal_senders. One goroutine may
// receive while others send.
type stream struct {
	conn    *pgconn.PgConn
	slot    string
	timeout time.Duration
	process int // the server's id of its process, as identify learned it
}

func openStream(ctx context.Context, s Shard, cfg Config) (*stream, error) {
	cc, err := s.configure(pgpool.Options{
		Replication:          true,
		ApplicationName:      application,
		ForceApplicationName: true,
		LockTimeout:          cfg.SlotWait,
		UTF8:                 true,
		Settings: map[string]string{
			"statement_timeout":  "0", // only lock_timeout bounds the creation of a slot
			"wal_sender_timeout": milliseconds(senderTimeout),
		},
	})
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, cfg.CallTimeout)
	defer cancel()
	conn, err := pgconn.ConnectConfig(ctx, &cc.Config)
	if err != nil {
		return nil, err
	}
	st := &stream{conn: conn, slot: s.slot(), timeout: cfg.CallTimeout}
	if conn.ParameterStatus("server_encoding") == "SQL_ASCII" {
		// Nothing is converted there. As UTF8, one value that is no UTF-8 would make the server end the stream.
		if _, err := conn.Exec(ctx, "SET client_encoding = 'SQL_ASCII'").ReadAll(); err != nil {
			st.close()
			return nil, err
		}
	}
	return st, nil
}

// streamError is an error of reading the slot, as opposed to one of the session beside it.
type streamError struct{ err error }

func (e *streamError) Error() string { return e.err.Error() }
func (e *streamError) Unwrap() error { return e.err }

func (s *stream) close() {
	ctx, cancel := context.WithTimeout(context.Background(), closeTimeout)
	defer cancel()
	_ = s.conn.Close(ctx) // nothing is left to lose
}

// identify asks the server who it is, when it was started, and which process of it is at the other end.
func (s *stream) identify(ctx context.Context) (now server, started string, err error) {
	row, err := s.row(ctx, "IDENTIFY_SYSTEM", 4)
	if err != nil {
		return now, "", err
	}
	now.system, now.database = row[0], row[3]
	if now.timeline, err = strconv.ParseInt(row[1], 10, 64); err != nil {
		return now, "", fmt.Errorf("timeline %q: %w", row[1], err)
	}
	if now.flushed, err = parseLSN(row[2]); err != nil {
		return now, "", err
	}
	row, err = s.row(ctx, "select "+startedSQL+", pg_catalog.pg_backend_pid()", 2)
	if err != nil {
		return now, "", err
	}
	s.process, err = strconv.Atoi(row[1])
	return now, row[0], err
}

// row runs a command that answers with one row.
func (s *stream) row(ctx context.Context, command string, columns int) ([]string, error) {
	ctx, cancel := context.WithTimeout(ctx, s.timeout)
	defer cancel()
	results, err := s.conn.Exec(ctx, command).ReadAll()
	if err != nil {
		return nil, err
	}
	if len(results) != 1 || len(results[0].Rows) != 1 || len(results[0].Rows[0]) < columns {
		return nil, fmt.Errorf("%s did not answer with a row of %d columns", command, columns)
	}
	return each.Map(results[0].Rows[0], func(v []byte) string { return string(v) }), nil
}

func parseLSN(text string) (LSN, error) {
	var high, low uint32
	if n, err := fmt.Sscanf(text, "%X/%X", &high, &low); n != 2 || err != nil {
		return 0, fmt.Errorf("%.40q is no position in a log", text)
	}
	return LSN(high)<<32 | LSN(low), nil
}

// createSlot makes the slot. It waits until all transactions that are under way have ended, so that whatever commits after it is in the slot.
func (s *stream) createSlot(ctx context.Context, wait time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, wait+s.timeout) // several waits for locks make it up
	defer cancel()
	_, err := s.conn.Exec(ctx, "CREATE_REPLICATION_SLOT "+s.slot+" LOGICAL "+outputPlugin+" (SNAPSHOT 'nothing')").ReadAll()
	if code(err) == codeLockNotAvailable || isTimeout(err) {
		return fmt.Errorf("a slot can be made only when the transactions that are under way have ended, and one has not within %v: %w", wait, err)
	}
	return err
}

// advance lets the slot forget everything before lsn. It must come before start.
func (s *stream) advance(ctx context.Context, lsn LSN) error {
	ctx, cancel := context.WithTimeout(ctx, advanceTimeout)
	defer cancel()
	_, err := s.conn.Exec(ctx, fmt.Sprintf(`select pg_catalog.pg_replication_slot_advance(slot_name, '%[1]s')
from pg_catalog.pg_replication_slots
where slot_name = '%[2]s' and confirmed_flush_lsn < '%[1]s'`, lsn, s.slot)).ReadAll()
	return err
}

// start begins to read at from, or where the slot was confirmed last if that is later. The server refuses (codeInUse)
// while another reads: this is the election.
func (s *stream) start(ctx context.Context, from LSN) error {
	ctx, cancel := context.WithTimeout(ctx, s.timeout)
	defer cancel()
	defer s.interruptible(ctx)()
	// All origins are asked for: another subscription may write these tables too, and only the mover's transactions may be left out.
	command := fmt.Sprintf("START_REPLICATION SLOT %s LOGICAL %s", s.slot, from) +
		" (proto_version '1', publication_names '" + Publication + "', messages 'true')"
	s.conn.Frontend().SendQuery(&pgproto3.Query{String: command})
	if err := s.conn.Frontend().Flush(); err != nil {
		return err
	}
	for {
		m, err := s.conn.ReceiveMessage(context.Background())
		if err != nil {
			return errors.Join(ctx.Err(), err)
		}
		switch m := m.(type) {
		case *pgproto3.CopyBothResponse:
			return nil
		case *pgproto3.ErrorResponse:
			return pgconn.ErrorResponseToPgError(m)
		}
	}
}

// interruptible makes receive fail when ctx ends, until the returned function is called. A context given to each receive would cost more than
// the receiving.
func (s *stream) interruptible(ctx context.Context) (end func()) {
	conn := s.conn.Conn()
	stop := context.AfterFunc(ctx, func() { _ = conn.SetReadDeadline(time.Unix(1, 0)) }) // a closed connection fails anyway
	return func() { stop() }
}

// errEnded says that the server has ended the stream, as it does when it is shut down.
var errEnded = errors.New("the server has ended the stream")

// receive waits for the next frame. What it returns is valid until the next call.
func (s *stream) receive() (any, error) {
	for {
		m, err := s.conn.ReceiveMessage(context.Background())
		if err != nil {
			return nil, err
		}
		switch m := m.(type) {
		case *pgproto3.CopyData:
			return decodeFrame(m.Data)
		case *pgproto3.ErrorResponse:
			return nil, pgconn.ErrorResponseToPgError(m)
		case *pgproto3.CopyDone, *pgproto3.CommandComplete:
			return nil, errEnded
		}
	}
}

// acknowledge shows that we are alive and have dealt with everything before lsn, which a server that shuts down waits
// for. It does not move the slot: see confirm.go.
func (s *stream) acknowledge(lsn LSN, now time.Time) error {
	return s.send(appendStatus(nil, lsn, 0, serverTime(now)), now)
}

// confirm lets the slot forget everything before lsn, and takes the flush position back at once.
func (s *stream) confirm(lsn LSN, now time.Time) error {
	return s.send(appendStatus(appendStatus(nil, lsn, lsn, serverTime(now)), lsn, 0, serverTime(now)), now)
}

// serverTime returns the microseconds since 2000.
func serverTime(t time.Time) int64 { return t.UnixMicro() - 946684800*1e6 }

func (s *stream) send(messages []byte, now time.Time) error {
	conn := s.conn.Conn()
	if err := conn.SetWriteDeadline(now.Add(writeTimeout)); err != nil {
		return err
	}
	_, err := conn.Write(messages)
	if errors.Is(err, net.ErrClosed) {
		return errEnded
	}
	return err
}
