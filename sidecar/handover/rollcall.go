package handover

import (
	"context"
	"errors"
	"strconv"
	"time"

	"github.com/redis/go-redis/v9"

	"ringside/internal/each"
	"ringside/internal/redisinfo"
	"ringside/internal/wait"
	"ringside/sidecar/topology"
)

// connection is one connection of a sidecar to a cache server, as CLIENT LIST shows it.
type connection struct {
	id     int64
	caller topology.Caller
}

// callers finds the sidecars' connections in the reply to CLIENT LIST.
func callers(list string) []connection {
	var out []connection
	for _, c := range redisinfo.Clients(list) {
		if caller, ok := topology.ParseCaller(c.Name); ok && c.ID > 0 {
			out = append(out, connection{id: c.ID, caller: caller})
		}
	}
	return out
}

const (
	rollPauseMin = 5 * time.Millisecond
	rollPauseMax = 50 * time.Millisecond
)

// rollCall returns when no connection to the server hinders any more. Those that still do after patience are ended: their sidecar begins anew, and
// looks at the marker first.
func (c *Carrier) rollCall(ctx context.Context, client redis.Cmdable, server string, patience time.Duration, hinders func(topology.Caller) bool) error {
	begun := time.Now()
	seen := map[int64]bool{}
	for pause := rollPauseMin; ; pause = wait.Backoff(pause, rollPauseMin, rollPauseMax) {
		left, err := c.hindering(ctx, client, server, hinders)
		if err != nil || len(left) == 0 {
			return err
		}
		waited := time.Since(begun)
		if waited >= patience+c.cfg.StepTimeout {
			return serverError(server, errors.New("connections that hold up the hand-over come again and again"))
		}
		for _, one := range left {
			// One that has only just come is about to look at the marker.
			if waited < patience || !seen[one.id] {
				seen[one.id] = true
				continue
			}
			if err := c.kill(ctx, client, server, one); err != nil {
				return err
			}
		}
		if wait.Sleep(ctx, pause) != nil {
			return ctx.Err()
		}
	}
}

func (c *Carrier) hindering(ctx context.Context, client redis.Cmdable, server string, hinders func(topology.Caller) bool) ([]connection, error) {
	ctx, cancel := context.WithTimeout(ctx, c.cfg.StepTimeout)
	defer cancel()
	list, err := client.ClientList(ctx).Result()
	if err != nil {
		return nil, serverError(server, err)
	}
	out := each.Filter(callers(list), func(one connection) bool { return hinders(one.caller) })
	return out, nil
}

func (c *Carrier) kill(ctx context.Context, client redis.Cmdable, server string, one connection) error {
	ctx, cancel := context.WithTimeout(ctx, c.cfg.StepTimeout)
	defer cancel()
	n, err := client.ClientKillByFilter(ctx, "ID", strconv.FormatInt(one.id, 10)).Result()
	if n > 0 {
		c.metrics.killed.Inc()
		c.log.Warn("a sidecar held up a change of the ring: its connection is ended", "server", server, "sidecar", one.caller.Sidecar, "epoch", one.caller.Epoch)
	}
	return serverError(server, err)
}
