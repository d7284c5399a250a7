package rows

import (
	"context"
	"errors"

	"ringside/cache"
	"ringside/shard"
	"ringside/sidecar/internal/rowroute"
)

// isStale reports whether a later topology or view may give another result.
func isStale(err error) bool {
	_, stale := errors.AsType[*shard.StaleViewError](err)
	return stale || errors.Is(err, shard.ErrNotOwner)
}

// keepRefusal returns err, the result of a request's latest attempt, unless the request's deadline has cut that attempt
// short after a refusal. The request has then spent its time waiting for a change, and the refusal tells its client to
// try again, where a timeout would report an overload. An error that names a server or a possible commit always stays.
func keepRefusal(ctx context.Context, before, err error) error {
	if ctx.Err() == nil || !isStale(before) || !errors.Is(err, context.DeadlineExceeded) {
		return err
	}
	_, committed := errors.AsType[*cache.CleanError](err)
	_, cacheDown := errors.AsType[*cache.ServerError](err)
	_, shardDown := errors.AsType[*shard.DownError](err)
	if committed || cacheDown || shardDown || errors.Is(err, shard.ErrOutcomeUnknown) {
		return err
	}
	return before
}

// isUnpoisoned reports whether a write was rolled back because a cache server failed. A *cache.CleanError names a
// server too, but that write is committed and must never be repeated.
func isUnpoisoned(err error) bool {
	_, committed := errors.AsType[*cache.CleanError](err)
	_, failed := errors.AsType[*cache.ServerError](err)
	return failed && !committed
}

// publicError converts the errors of package cache and of an unknown outcome to the types that front ends know.
func publicError(err error) error {
	if err == nil {
		return nil
	}
	if clean, ok := errors.AsType[*cache.CleanError](err); ok {
		server := ""
		if len(clean.Refs) > 0 {
			server = clean.Refs[0].Server
		}
		return &rowroute.WrittenError{Err: &rowroute.CacheDownError{Server: server, Err: clean, Sent: true}}
	}
	if server, ok := errors.AsType[*cache.ServerError](err); ok {
		return &rowroute.CacheDownError{Server: server.Server, Err: server.Err}
	}
	if errors.Is(err, shard.ErrOutcomeUnknown) {
		return &rowroute.WrittenError{Err: err}
	}
	return err
}
