package adminclient

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"ringside/internal/display"
	"ringside/sidecar/admin"
)

// shardScanLimit covers the longest time that a sidecar spends on a request that visits every shard.
const shardScanLimit = 55 * time.Second

// AddShard adds a shard, which owns nothing until vnodes are moved to it.
func (c *Client) AddShard(ctx context.Context, shard admin.NewShard) (Answer[admin.Changed], error) {
	return post[admin.Changed](ctx, c, "/shards/add", shard)
}

// CheckShard asks whether a database could be added once it has the schema, and where that is. It changes nothing.
func (c *Client) CheckShard(ctx context.Context, shard admin.NewShard) (Answer[admin.SchemaSource], error) {
	return post[admin.SchemaSource](ctx, c, "/shards/check", shard)
}

// SetShardWeight sets the weight of a shard. It moves no vnodes.
func (c *Client) SetShardWeight(ctx context.Context, name string, weight int64) (Answer[admin.Changed], error) {
	type request struct {
		Name   string `json:"name"`
		Weight int64  `json:"weight"`
	}
	return post[admin.Changed](ctx, c, "/shards/weight", request{name, weight})
}

// SetShard changes the settings of a shard.
func (c *Client) SetShard(ctx context.Context, want admin.ShardSettings) (Answer[admin.Changed], error) {
	return post[admin.Changed](ctx, c, "/shards/set", want)
}

// RemoveShard removes a shard that has weight 0 and owns nothing.
func (c *Client) RemoveShard(ctx context.Context, name string) (Answer[admin.Changed], error) {
	return post[admin.Changed](ctx, c, "/shards/remove", map[string]string{"name": name})
}

// AttachTable prepares a table for moves on every shard. It is idempotent.
func (c *Client) AttachTable(ctx context.Context, table string) (Answer[admin.Attached], error) {
	return post[admin.Attached](ctx, c.extended(shardScanLimit), "/shards/attach", map[string]string{"table": table})
}

// AwaitShard waits, for at most limit, until a shard has reached an epoch.
func (c *Client) AwaitShard(ctx context.Context, name string, epoch uint64, limit time.Duration) error {
	return poller[admin.Progress]{
		fetch:       c.Progress,
		done:        func(a Answer[admin.Progress]) (bool, error) { return shardReached(&a.Value, name, epoch) },
		interrupted: errors.New("interrupted; the change was committed"),
		unreachable: func(cause error) error {
			return fmt.Errorf("the change was committed, but it is not known whether shard %s has come to it: %w",
				name, cause)
		},
		expired: func(admin.Progress) error {
			return fmt.Errorf("the change was committed, but shard %s has not come to it within %v", name, limit)
		},
	}.run(ctx, c, Wait{Limit: limit})
}

// AwaitSidecars waits, for at most limit, until every live sidecar has reached an epoch.
func (c *Client) AwaitSidecars(ctx context.Context, epoch uint64, limit time.Duration) error {
	var behind []string
	return poller[admin.MemberList]{
		fetch: c.Members,
		done: func(a Answer[admin.MemberList]) (bool, error) {
			behind = nil
			for _, m := range a.Value.Members {
				if m.State == "alive" && m.Epoch < epoch {
					behind = append(behind, display.Printable(m.Name))
				}
			}
			return len(behind) == 0, nil
		},
		interrupted: errors.New("interrupted; the change was committed"),
		unreachable: func(cause error) error {
			return fmt.Errorf("the change was committed, but it is not known whether all sidecars have it: %w", cause)
		},
		expired: func(admin.MemberList) error {
			return fmt.Errorf("the change was committed, but has not reached all sidecars within %v (behind: %s)",
				limit, cmp.Or(strings.Join(behind, ", "), "not known"))
		},
	}.run(ctx, c, Wait{Limit: limit})
}

// shardReached reports whether a shard has reached an epoch. An error means that it never will.
func shardReached(p *admin.Progress, name string, epoch uint64) (bool, error) {
	for _, s := range p.Shards {
		if s.Name == name {
			return s.Epoch >= epoch, nil
		}
	}
	if p.Epoch >= epoch {
		return false, fmt.Errorf("shard %s is gone: another command removed it", name)
	}
	return false, nil // this sidecar has not seen the change yet
}
