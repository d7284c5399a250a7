package cache

import (
	"context"
	"time"

	"github.com/redis/go-redis/v9"
)

// A full look sends INFO, reads the marker, and tries a write. A brief look is one MGET, and now and then an INFO. It
// shows as soon as a full one that a server is dead, has restarted, or has lost or changed its marker. With these
// periods, the trials and the renewals of the role guard, an idle sidecar sends under six commands a second.
const (
	// briefInfoEvery is how often a brief look sends INFO.
	briefInfoEvery = 2500 * time.Millisecond
	// replicatedInfoEvery takes its place for a server with replicas, whose Trust lasts 2 s from an INFO.
	replicatedInfoEvery = 1500 * time.Millisecond
	// fullEvery is the longest time between two full looks.
	fullEvery = time.Minute
	// idleAfter is how long looks stay full after an entry was read from the server. A reader relies on its role.
	idleAfter = 5 * time.Second
)

// isIdle reports whether this sidecar has read no entry from the server lately.
func (w *Watcher) isIdle(trust *Trust) bool {
	if trust.wasUsed() {
		w.usedAt = time.Now()
	}
	return time.Since(w.usedAt) >= idleAfter
}

// briefSuffices reports whether the last full look is recent, was made on this connection, and found nothing wrong.
func (w *Watcher) briefSuffices() bool {
	return w.writable && !w.noMGET && time.Now().Before(w.briefTo)
}

func (w *Watcher) briefInfoDue() bool {
	since := time.Since(w.asked)
	return since >= briefInfoEvery || since >= replicatedInfoEvery && w.facts.Replicated
}

// askBriefly reports whether the server is as the last full look found it. It leaves error replies to a full look.
func (w *Watcher) askBriefly(ctx context.Context, keys []string) (values []string, same bool, _ error) {
	pipe, read := w.client.Pipeline(), mgetMarker(ctx, keys)
	_ = pipe.Process(ctx, read.command()) // it only queues it
	var info *redis.StringCmd
	if w.briefInfoDue() {
		info = pipe.Info(ctx, usageSections(w.facts.Version)...)
	}
	if _, err := pipe.Exec(ctx); isReply(err) {
		w.noMGET = IsMissing(read.command().Err())
		return nil, false, nil
	} else if err != nil {
		return nil, false, err
	}
	marker, values, err := read.result()
	if err != nil {
		return nil, false, err
	}
	reconnected := w.fresh // go-redis replaces a connection that it finds closed
	if reconnected || marker != w.facts.Marker {
		return nil, false, nil
	}
	if info != nil {
		w.facts.readReplication(info.Val())
		w.facts.readUsage(info.Val())
		w.fresh, w.asked = true, time.Now()
	}
	if w.facts.Replica {
		return nil, false, nil
	}
	return values, true, nil
}
