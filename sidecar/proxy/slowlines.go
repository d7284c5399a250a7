package proxy

import (
	"context"
	"fmt"
	"hash/maphash"
	"log/slog"
	"time"

	"ringside/sidecar/proxy/internal/settings"
)

// SlowLines says how slow requests are logged.
type SlowLines = settings.SlowLines

// The ways.
const (
	NoSlowLines SlowLines = iota
	MaskedKeys            // a hash of a row's key stands for it, another one in each process: the same key is known again, but not which one it is
	ShownKeys
)

// slowLines bounds the lines of one loop: when the machine is overloaded, every request is slow.
type slowLines struct {
	second  int64 // worker.now, in seconds, that written is about
	written int
	leftOut int // since the last line
}

// mostSlowLines is how many lines one loop writes in a second.
const mostSlowLines = 10

// take reports whether a line may be written at that time, and how many were not since the last one.
func (l *slowLines) take(now int64) (leftOut int, ok bool) {
	if second := now / int64(time.Second); second != l.second {
		l.second, l.written = second, 0
	}
	if l.written == mostSlowLines {
		l.leftOut++
		return 0, false
	}
	l.written++
	leftOut, l.leftOut = l.leftOut, 0
	return leftOut, true
}

// writeLine writes a line about a slow request, on a goroutine, since the log's reader may be slow too. While one is
// being written no other is begun.
func (l *slowlog) writeLine(r *request, e slowEntry) {
	w := l.worker
	how := w.server.live().SlowLines
	if how == NoSlowLines {
		return
	}
	leftOut, ok := l.lines.take(w.now)
	if !ok || !w.server.writingSlow.CompareAndSwap(false, true) {
		if ok {
			l.lines.leftOut += leftOut + 1
		}
		return
	}
	attrs := []slog.Attr{slog.String("command", spoken(e.command.Name)), milliseconds("took_ms", int64(e.took)), slog.String("client", w.server.addressOfClient(e.addr))}
	w.server.writeSlow("slow request", withLeftOut(append(attrs, l.rowAttrs(r, e, how)...), leftOut))
}

func withLeftOut(attrs []slog.Attr, leftOut int) []slog.Attr {
	if leftOut > 0 {
		attrs = append(attrs, slog.Int("left_out", leftOut))
	}
	return attrs
}

// writeSlow writes lines on a goroutine, and then clears writingSlow, which the caller has set.
func (s *Server) writeSlow(message string, lines ...[]slog.Attr) {
	s.goroutines.Go(func() {
		for _, attrs := range lines {
			s.log.LogAttrs(context.Background(), slog.LevelInfo, message, attrs...)
		}
		s.writingSlow.Store(false)
	})
}

// shownKey returns a key as the log may have it.
func (s *Server) shownKey(key []byte, how SlowLines) string {
	if how == MaskedKeys {
		return fmt.Sprintf("#%016x", maphash.Bytes(s.slowSeed, key)) // which nobody else can work out
	}
	return string(key)
}

// rowAttrs say where the row of a request lives, and how long each stage took: cache until it was known that the cached copy does not answer, or, for a hit, until it
// did; row the goroutine that asked the cache server and the shard, or wrote; reply from then on.
func (l *slowlog) rowAttrs(r *request, e slowEntry, how SlowLines) []slog.Attr {
	w := l.worker
	if len(e.key) == 0 {
		return nil
	}
	attrs := []slog.Attr{slog.String("key", w.server.shownKey(e.key, how))}
	if !r.namesRow() {
		return attrs
	}
	if t := w.routes.topology; t != nil {
		if at, err := t.Locate(w.server.keyspaces, e.key); err == nil {
			attrs = append(attrs, slog.String("keyspace", at.Keyspace), slog.Int("cache_vnode", int(at.CacheVnode)), slog.String("cache", at.Cache))
			if at.Shard != nil {
				attrs = append(attrs, slog.Int("shard_vnode", int(*at.ShardVnode)), slog.String("shard", *at.Shard))
			}
		}
	}
	end := r.start + int64(e.took)
	switch {
	case r.left == 0: // the cache has answered
		return append(attrs, milliseconds("cache_ms", end-r.start))
	case r.back == 0:
		return append(attrs, milliseconds("cache_ms", r.left-r.start), milliseconds("row_ms", end-r.left))
	}
	return append(attrs, milliseconds("cache_ms", r.left-r.start), milliseconds("row_ms", r.back-r.left), milliseconds("reply_ms", end-r.back))
}

func milliseconds(name string, ns int64) slog.Attr { return slog.Float64(name, float64(ns/1000)/1000) }
