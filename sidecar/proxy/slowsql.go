package proxy

import (
	"bytes"
	"fmt"
	"log/slog"
	"time"

	"ringside/sidecar/internal/sqlstats"
)

// SlowFrom returns how long a request takes that the slow log shows. Any goroutine.
func (s *Server) SlowFrom() time.Duration { return s.live().SlowFrom }

// NoteSlowSQL enters statements of the SQL port into the slow log of the first loop, and keeps the slice. It does not
// block. Any goroutine.
func (s *Server) NoteSlowSQL(statements []sqlstats.Slow) {
	w := s.workers[0]
	w.loop.Submit(func() {
		w.turn()
		for i := range statements {
			st := &statements[i]
			*w.slowlog.place() = slowEntry{
				id: s.lastSlow.Add(1) - 1, at: st.At, took: st.Took, statement: st.Shape.Text,
				key: bytes.Clone(st.FirstKey()), addr: st.Client, name: st.Application,
			}
		}
		s.logSlowSQL(statements, &w.slowlog.lines, w.now)
	})
}

// logSlowSQL writes a line about each statement, within the limits of slowlog.writeLine.
func (s *Server) logSlowSQL(statements []sqlstats.Slow, limit *slowLines, now int64) {
	how := s.live().SlowLines
	if how == NoSlowLines {
		return
	}
	if !s.writingSlow.CompareAndSwap(false, true) {
		limit.leftOut += len(statements)
		return
	}
	var lines [][]slog.Attr
	for i := range statements {
		if leftOut, ok := limit.take(now); ok {
			lines = append(lines, withLeftOut(s.statementAttrs(&statements[i], how), leftOut))
		}
	}
	s.writeSlow("slow statement", lines...)
}

func (s *Server) statementAttrs(st *sqlstats.Slow, how SlowLines) []slog.Attr {
	attrs := []slog.Attr{
		slog.String("statement", st.Shape.Text), slog.String("id", fmt.Sprintf("%016x", st.Shape.ID)),
		milliseconds("took_ms", int64(st.Took)), slog.String("route", st.Route.String()), slog.Uint64("rows", st.Rows),
		slog.String("client", addressOf(st.Client)), slog.String("user", st.User),
	}
	if st.Keys > 0 {
		attrs = append(attrs, slog.String("shard_key", s.shownKey(st.FirstKey(), how)), slog.Int("shard_keys", st.Keys))
	}
	if st.State != "" {
		attrs = append(attrs, slog.String("sqlstate", st.State))
	}
	if st.Reason != "" {
		attrs = append(attrs, slog.String("reason", st.Reason))
	}
	return attrs
}
