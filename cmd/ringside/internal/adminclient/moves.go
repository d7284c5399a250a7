package adminclient

import (
	"context"
	"fmt"
	"net/url"
	"strconv"

	"ringside/sidecar/admin"
)

// MoveSelection selects the vnodes to move: a range with its destination, or else what the shards' weights call for.
type MoveSelection struct {
	Vnodes string `json:"vnodes,omitempty"` // "A-B", or one number
	To     string `json:"to,omitempty"`     // the destination of Vnodes
	By     string `json:"by,omitempty"`     // without a range, what the weights divide: "vnodes" or "load"
	Rate   int64  `json:"rate,omitempty"`   // rows a second; 0: the pace adapts
}

// PlanMove returns what StartMove would do. It changes nothing.
func (c *Client) PlanMove(ctx context.Context, s MoveSelection) (Answer[admin.MovePlan], error) {
	query := url.Values{"vnodes": {s.Vnodes}, "to": {s.To}, "by": {s.By}}
	if s.Rate != 0 {
		query.Set("rate", strconv.FormatInt(s.Rate, 10))
	}
	return c.plan(ctx, query)
}

// PlanOverride returns what SetOverride would do or, if shard is empty, ClearOverride. It changes nothing.
func (c *Client) PlanOverride(ctx context.Context, shardKey, shard string) (Answer[admin.MovePlan], error) {
	return c.plan(ctx, url.Values{"shard_key": {shardKey}, "to": {shard}})
}

func (c *Client) plan(ctx context.Context, query url.Values) (Answer[admin.MovePlan], error) {
	return get[admin.MovePlan](ctx, c.extended(shardScanLimit), "/moves/plan", query)
}

// StartMove starts a move of vnodes.
func (c *Client) StartMove(ctx context.Context, s MoveSelection) (Answer[admin.MoveStarted], error) {
	if s.To != "" {
		s.By = ""
	}
	return post[admin.MoveStarted](ctx, c.extended(shardScanLimit), "/moves/start", s)
}

// SetOverride starts moving the rows of a shard key to a shard, where they then stay.
func (c *Client) SetOverride(ctx context.Context, shardKey, shard string) (Answer[admin.MoveStarted], error) {
	request := map[string]string{"shard_key": shardKey, "shard": shard}
	return post[admin.MoveStarted](ctx, c.extended(shardScanLimit), "/overrides/set", request)
}

// ClearOverride starts moving the rows of a shard key back to the shard of its vnode.
func (c *Client) ClearOverride(ctx context.Context, shardKey string) (Answer[admin.MoveStarted], error) {
	request := map[string]string{"shard_key": shardKey}
	return post[admin.MoveStarted](ctx, c.extended(shardScanLimit), "/overrides/clear", request)
}

// CancelMove cancels the parts of a move that are not committed yet.
func (c *Client) CancelMove(ctx context.Context, id int64) (Answer[admin.MoveCancelled], error) {
	return post[admin.MoveCancelled](ctx, c, "/moves/cancel", map[string]int64{"id": id})
}

// Moves returns the parts of the latest moves.
func (c *Client) Moves(ctx context.Context) (Answer[admin.MoveList], error) {
	return get[admin.MoveList](ctx, c, "/moves", nil)
}

// VerifyShards compares what the shards own and hold with the shard map.
func (c *Client) VerifyShards(ctx context.Context) (Answer[admin.MoveVerification], error) {
	return get[admin.MoveVerification](ctx, c.extended(shardScanLimit), "/moves/verify", nil)
}

// RepairShards gives each vnode and shard key one owner.
func (c *Client) RepairShards(ctx context.Context) (Answer[admin.Repaired], error) {
	return post[admin.Repaired](ctx, c.extended(shardScanLimit), "/moves/repair", struct{}{})
}

// EndedMove is a move of which every part is done, cancelled or failed.
type EndedMove struct {
	JSON    []byte // the last answer of /moves
	Summary string // one line on how far the move got
	Err     error  // why not every part was carried out; nil if all were
}

// AwaitMove waits until a move has ended. The error means that the wait ended first; the result of the move itself is
// EndedMove.Err.
func (c *Client) AwaitMove(ctx context.Context, id int64, w Wait) (ended EndedMove, err error) {
	// /moves lists only the latest moves, and others may start and end meanwhile, so the query names this one.
	query := url.Values{"id": {strconv.FormatInt(id, 10)}}
	err = poller[admin.MoveList]{
		fetch: func(ctx context.Context) (Answer[admin.MoveList], error) {
			return get[admin.MoveList](ctx, c, "/moves", query)
		},
		done: func(a Answer[admin.MoveList]) (bool, error) {
			s := summarize(a.Value.Moves, id)
			if s.parts == 0 {
				return false, fmt.Errorf("move %d is not listed any more (is the sidecar of an earlier version?): "+
					"ringside move verify tells whether all rows are where they belong", id)
			}
			w.Progress(s.text)
			if s.ended {
				ended = EndedMove{JSON: a.JSON, Summary: s.text, Err: s.err}
			}
			return s.ended, nil
		},
		interrupted: fmt.Errorf("interrupted; move %d goes on by itself: ringside move status", id),
		unreachable: func(cause error) error {
			return fmt.Errorf("move %d was begun, but it is not known how far it is: %w", id, cause)
		},
		expired: func(admin.MoveList) error {
			return fmt.Errorf("move %d has not ended within %v, and goes on", id, w.Limit)
		},
	}.run(ctx, c, w)
	return ended, err
}

// AwaitOverride is AwaitMove for the move of an override. Each poll has the longer timeout of SetOverride.
func (c *Client) AwaitOverride(ctx context.Context, id int64, w Wait) (EndedMove, error) {
	return c.extended(shardScanLimit).AwaitMove(ctx, id, w)
}
