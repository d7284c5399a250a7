package cdc

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"time"

	"ringside/internal/wait"
)

// failedPause is the first pause after a failed Invalidate or Flush. It doubles up to failedMost.
const (
	failedPause = 100 * time.Millisecond
	failedMost  = 2 * time.Second
)

// flush flushes the named keyspaces, or all if allKeyspaces is among the names.
func (f *follower) flush(ctx context.Context, names []string, why string) error {
	if len(names) == 0 {
		return nil
	}
	f.log.Warn("flushing cached rows", "keyspace", strings.Join(names, ","), "why", why)
	each := names
	if slices.Contains(names, allKeyspaces) {
		names, each = nil, []string{""}
	}
	f.counts.flushed.Add(float64(len(each)))
	if f.deps.FlushKeyspaces != nil {
		return f.insist(ctx, "flush", f.cfg.FlushTimeout, func(ctx context.Context) error {
			return f.deps.FlushKeyspaces(ctx, f.shard.Name, names, why)
		})
	}
	for _, name := range each {
		err := f.insist(ctx, "flush", f.cfg.FlushTimeout, func(ctx context.Context) error {
			return f.deps.Flush(ctx, f.shard.Name, name, why)
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// insist repeats a call of Deps until it succeeds or ctx ends: nothing behind it may be acknowledged before.
func (f *follower) insist(
	ctx context.Context, what string, limit time.Duration, call func(context.Context) error,
) error {
	once := func() error {
		f.calls.Lock()
		defer f.calls.Unlock()
		limited, cancel := context.WithTimeout(ctx, limit)
		defer cancel()
		return call(limited)
	}
	for pause := failedPause; ; pause = wait.Backoff(pause, failedPause, failedMost) {
		err := once()
		if err == nil {
			if pause > failedPause {
				f.hindered("")
				f.say(slog.LevelInfo, "changes are handed out again")
			}
			return nil
		}
		if ctx.Err() == nil {
			f.counts.failed.Inc()
			f.hindered(what + ": " + err.Error())
			f.say(slog.LevelWarn, "changes could not be handed out; trying again", "step", what, "error", err)
		}
		if err := sleep(ctx, pause); err != nil {
			f.hindered("")
			return err
		}
	}
}

// hindered shows what keeps changes from being handed out.
func (f *follower) hindered(by string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.hindrance = by
}
