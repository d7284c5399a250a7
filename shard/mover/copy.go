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

// copyNote is what the destination keeps of copying. The journal hears of the sums only now and then, and not from a driver that dies.
type copyNote struct {
	cursor
	Rows  int64 `json:"rows,omitempty"`
	Bytes int64 `json:"bytes,omitempty"`
}

// recall reads the destination's note, and goes on from its sums. That of an older ringside has none.
func (p *part) recall(ctx context.Context) (at cursor, err error) {
	ctx, cancel := p.bounded(ctx)
	defer cancel()
	var note copyNote
	if err := p.to.conn.QueryRow(ctx, `select coalesce(copying, '{}') from ringside.part where id = $1`, p.spec.ID).Scan(&note); err != nil {
		return cursor{}, err
	}
	p.recalled = true
	p.count(func(g *gauge) {
		if note.Rows > 0 {
			g.ratedCopied += note.Rows - g.copied // these were not copied just now
			g.copied, g.sent = note.Rows, note.Bytes
		}
	})
	return note.cursor, nil
}

// copyPage brings one page to the destination: it replaces what is there, and notes how far copying is, in one transaction (I2). took is how long the shards
// were busy with its rows.
func (p *part) copyPage(ctx context.Context, pg page) (rows, bytes int64, took time.Duration, err error) {
	from, to, note := p.from, p.to, copyNote{cursor: pg.next}
	p.count(func(g *gauge) { note.Rows, note.Bytes = g.copied, g.sent })
	err = to.transaction(ctx, stepTimeout, func(ctx context.Context, tx pgx.Tx) error {
		if err := to.leave(ctx, tx, shard.MoveCopy); err != nil {
			return err
		}
		// The note is held from now on, so that pages are noted in the order in which they are copied.
		// What was copied before by a page that was not noted, or has been changed since, goes first.
		prepare := fmt.Sprintf(`select from ringside.part where id = %d for no key update; delete from %s where %s`, to.part, pg.table.Name, pg.where)
		if pg.table.muted() {
			prepare = mute + "; " + prepare
		}
		start := time.Now()
		if _, err := tx.Exec(ctx, prepare); err != nil {
			return err
		}
		rows, bytes, err = stream(ctx, from.conn.PgConn(), fmt.Sprintf(`copy (select %s from %s where %s) to stdout`, pg.table.columns(), pg.table.Name, pg.where),
			tx.Conn().PgConn(), fmt.Sprintf(`copy %s (%s) from stdin`, pg.table.Name, pg.table.columns()))
		took = time.Since(start)
		if err != nil {
			return err
		}
		note.Rows, note.Bytes = note.Rows+rows, note.Bytes+bytes
		text, err := json.Marshal(note)
		if err != nil {
			return err
		}
		_, err = tx.Exec(ctx, `update ringside.part
set copying = $2::text::jsonb ||
	jsonb_strip_nulls(jsonb_build_object('tables', copying -> 'tables', 'standbys', copying -> 'standbys'))
where id = $1`, to.part, string(text))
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
		err = &sourceError{readErr}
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
