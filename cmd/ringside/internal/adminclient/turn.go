package adminclient

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"ringside/sidecar/admin"
)

// busyRefusal begins the refusal of a change that only has to wait. Released sidecars mark it in no other way.
const busyRefusal = "another change is still being carried out"

// ChangeInTurn is Change, but waits for the end of another change instead of being refused: after a fault the sidecars
// begin changes of their own, at moments that a script cannot foresee. It does not wait for a change that is stopped,
// because that one needs the operator.
func (c *Client) ChangeInTurn(ctx context.Context, change admin.Change, w Wait) (Answer[admin.Changed], error) {
	changed, refusal := c.Change(ctx, change)
	if !isBusy(refusal) {
		return changed, refusal
	}
	err := poller[admin.Progress]{
		fetch: c.Progress,
		done: func(a Answer[admin.Progress]) (bool, error) {
			if slices.ContainsFunc(a.Value.Handovers, func(h admin.HandoverProgress) bool { return h.Stopped }) {
				return false, refusal
			}
			if a.Value.Changing {
				w.Progress("waiting for another change: " + a.Value.Summary)
				return false, nil
			}
			if changed, refusal = c.Change(ctx, change); isBusy(refusal) {
				return false, nil
			}
			return true, refusal
		},
		interrupted: errors.New("interrupted; nothing was changed"),
		unreachable: func(cause error) error { return fmt.Errorf("nothing was changed: %w", cause) },
		expired: func(admin.Progress) error {
			return fmt.Errorf("nothing was changed within %v: %w", w.Limit, refusal)
		},
	}.run(ctx, c, w)
	return changed, err
}

func isBusy(err error) bool { return err != nil && strings.HasPrefix(err.Error(), busyRefusal) }
