package mover

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"ringside/shard"
)

// copyFor is how long copying goes on before the driver looks around.
const copyFor = 500 * time.Millisecond

// copyPage brings one page to the destination: it replaces what is there, and notes how far copying is, in one transaction (I2). took is how long the shards
// were busy with its rows.
func copyPage(ctx context.Context, from, to *side, p page) (rows, bytes int64, took time.Duration, err error) {
	note, err := json.Marshal(p.next)
	if err != nil {
		return 0, 0, 0, err
	}
	err = to.transaction(ctx, stepTimeout, func(ctx context.Context, tx pgx.Tx) error {
		if err := to.leave(ctx, tx, shard.MoveCopy); err != nil {
			return err
		}
		// What was copied before by a page that was not noted, or has been changed since, goes first.
		prepare := fmt.Sprintf(`update ringside.part set copying = %s where id = %d; delete from %s where %s`, quoteText(string(note)), to.part, p.table.Name, p.where)
		if p.table.muted() {
			prepare = mute + "; " + prepare
		}
		start := time.Now()
		if _, err := tx.Exec(ctx, prepare); err != nil {
			return err
		}
		rows, bytes, err = stream(ctx, from.conn.PgConn(), fmt.Sprintf(`copy (select %s from %s where %s) to stdout`, p.table.columns(), p.table.Name, p.where),
			tx.Conn().PgConn(), fmt.Sprintf(`copy %s (%s) from stdin`, p.table.Name, p.table.columns()))
		took = time.Since(start)
		return err
	})
	return rows, bytes, took, err
}

// mute keeps triggers of others and foreign keys from firing in a transaction.
const mute = `set local session_replication_role = replica`

// streamBuffer is how many bytes of rows go to the destination together. The source hands them over one by one; passed on like that, each would cost a packet, and a
// wake-up here and there.
const streamBuffer = 32 << 10

// stream connects the output of one COPY with the input of another.
func stream(ctx context.Context, from *pgconn.PgConn, out string, to *pgconn.PgConn, in string) (rows, bytes int64, err error) {
	r, w := io.Pipe()
	counted := &counter{w: w}
	read := make(chan error, 1)
	go func() {
		gathered := bufio.NewWriterSize(counted, streamBuffer)
		_, err := from.CopyTo(ctx, gathered, out)
		if err == nil {
			err = gathered.Flush()
		}
		w.CloseWithError(err)
		read <- err
	}()
	tag, err := to.CopyFrom(ctx, r, in)
	r.CloseWithError(io.ErrClosedPipe) // if the destination has refused, the source is not to wait for it
	if readErr := <-read; readErr != nil && (err == nil || code(readErr) != "") {
		err = readErr
	}
	return tag.RowsAffected(), counted.n, err
}

type counter struct {
	w io.Writer
	n int64
}

func (c *counter) Write(p []byte) (int, error) {
	n, err := c.w.Write(p)
	c.n += int64(n)
	return n, err
}
