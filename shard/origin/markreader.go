package origin

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
)

const (
	// briefMarkSQL is where a primary's log is inserted and up to where it is flushed, and when the server has started.
	briefMarkSQL = `select pg_current_wal_insert_lsn(), pg_current_wal_flush_lsn(), pg_postmaster_start_time()`
	// historySQL is markSQL, and when the server has started.
	historySQL = `select ` + markSQL + `, pg_postmaster_start_time()`
)

// markReader asks a primary for marks, at less cost than markSQL has. That reads the server's control file, which takes
// longer than many of the statements that a replica spares it. A primary keeps its identifier and its timeline until it
// stops, so markReader reads those once for each start. The zero value is ready, and safe for concurrent use.
type markReader struct {
	known atomic.Pointer[serverHistory]
}

// serverHistory is the part of a position that is the same for all marks of one running primary.
type serverHistory struct {
	started  time.Time
	database string
	timeline int64
}

// read returns a mark of the primary p, and whether that has yet to flush a part of the log before it. The branches that
// were prepared at the call have ended before the mark.
func (r *markReader) read(ctx context.Context, p *pool, conn *pgx.Conn) (mark position, unflushed bool, err error) {
	var inserted, flushed walLocation
	var started time.Time
	scan := func(row pgx.Row) error { return row.Scan(&inserted, &flushed, &started) }
	if err := p.afterBranches(ctx, conn, AllStripes, scan, briefMarkSQL); err != nil {
		return position{}, false, err
	}
	if known := r.known.Load(); known != nil && known.started.Equal(started) {
		return position{database: known.database, timeline: known.timeline, lsn: int64(inserted)}, inserted > flushed, nil
	}
	if err := conn.QueryRow(ctx, historySQL).Scan(mark.columns(&started)...); err != nil {
		return position{}, false, err
	}
	r.known.Store(&serverHistory{started: started, database: mark.database, timeline: mark.timeline})
	return mark, mark.lsn > int64(flushed), nil
}

// walLocation is a pg_lsn, in bytes. It implements pgtype.TextScanner, which spares the server a conversion.
type walLocation int64

func (l *walLocation) ScanText(text pgtype.Text) error {
	var high, low uint32
	if _, err := fmt.Sscanf(text.String, "%X/%X", &high, &low); err != nil {
		return fmt.Errorf("the WAL location %q: %w", text.String, err)
	}
	*l = walLocation(high)<<32 | walLocation(low)
	return nil
}
