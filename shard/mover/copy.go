package mover

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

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

// copier brings a part's rows to the destination: page by page, and then those that have changed (changes.go).
type copier struct {
	*job
	rows     *selection
	throttle *throttle
	// changed is told the keys of changed rows, by table, before those rows are written to the destination.
	changed func(map[int]map[string]struct{})

	pages    *pager // nil: the destination's copyNote says where to go on
	recalled bool   // the sums of that note
	collided int    // attempts that have met a value that must be unique, since it last got on
}

// rewind makes the next page start where the destination says, since a page may have been lost there.
func (c *copier) rewind() { c.pages = nil }

// mostCollisions is the number of collisions in a row after which the value belongs to a row of the destination's own.
const mostCollisions = 10

// collides reports whether the destination has a value already that must be unique. It may be on its way from one row
// to another.
func collides(err error) bool { return code(err) == "23505" || code(err) == "23P01" }

// keepsColliding counts a step's error if it is a collision, and reports whether there have been too many.
func (c *copier) keepsColliding(err error) bool {
	if !collides(err) {
		return false
	}
	c.collided++
	return c.collided > mostCollisions
}

// advanced starts the count of collisions again.
func (c *copier) advanced() { c.collided = 0 }

// copy copies pages for a moment.
func (c *copier) copy(ctx context.Context) error {
	if c.pages == nil {
		at, err := c.recall(ctx)
		if err != nil {
			return err
		}
		c.pages = c.throttle.pager(at, c.rows.tables, &c.rows.scope, &c.rows.indexer, copying)
	}
	for begun := time.Now(); time.Since(begun) < copyFor; {
		if err := c.throttle.breathe(ctx); err != nil {
			return err
		}
		if err := c.rows.keepIndexes(ctx); err != nil {
			return err
		}
		begun := time.Now()
		next, ok, err := c.pages.plan(ctx, c.from)
		if err != nil {
			return err
		}
		if !ok {
			c.pages = nil
			return c.to.step(ctx, shard.MoveCopied, stepTimeout, nil)
		}
		logged, err := c.throttle.meterLog(ctx)
		if err != nil {
			return err
		}
		rows, bytes, took, err := c.copyPage(ctx, next)
		if collides(err) {
			// A value that must be unique has gone from a row that was copied to one of this page: the change of the
			// former is noted.
			if err = c.catchUp(ctx); err == nil {
				rows, bytes, took, err = c.copyPage(ctx, next)
			}
		}
		if err != nil {
			return err
		}
		c.advanced()
		c.pages.taken(next, took, c.throttle.page())
		c.count(func(g *gauge) {
			g.copied += rows
			g.sent += bytes
			g.why = ""
		})
		c.met.rows.Add(float64(rows))
		c.met.bytes.Add(float64(bytes))
		if err := logged(bytes); err != nil {
			return err
		}
		if err := c.throttle.afterPage(ctx, copying, rows, time.Since(begun)); err != nil {
			return err
		}
	}
	return nil
}

// recall reads the destination's note, and goes on from its sums. That of an older ringside has none.
func (c *copier) recall(ctx context.Context) (at cursor, err error) {
	ctx, cancel := c.bounded(ctx)
	defer cancel()
	var note copyNote
	if err := c.to.conn.QueryRow(ctx, `select coalesce(copying, '{}') from ringside.part where id = $1`, c.spec.ID).Scan(&note); err != nil {
		return cursor{}, err
	}
	c.recalled = true
	c.count(func(g *gauge) {
		if note.Rows > 0 {
			g.ratedCopied += note.Rows - g.copied // these were not copied just now
			g.copied, g.sent = note.Rows, note.Bytes
		}
	})
	return note.cursor, nil
}

// copyPage brings one page to the destination: it replaces what is there, and notes how far copying is, in one transaction (I2). took is how long the shards
// were busy with its rows.
func (c *copier) copyPage(ctx context.Context, pg page) (rows, bytes int64, took time.Duration, err error) {
	from, to, note := c.from, c.to, copyNote{cursor: pg.next}
	c.count(func(g *gauge) { note.Rows, note.Bytes = g.copied, g.sent })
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
		rows, bytes, err = pg.table.rowsWhere(pg.where).copy(ctx, from.conn, tx.Conn(), pg.table.Name)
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
