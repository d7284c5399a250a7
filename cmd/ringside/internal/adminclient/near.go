package adminclient

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"ringside/internal/display"
	"ringside/sidecar/admin"
)

// Near returns the records of the near cache.
func (c *Client) Near(ctx context.Context) (Answer[admin.NearList], error) {
	return get[admin.NearList](ctx, c, "/near", nil)
}

// ChangeNear begins a change of the near cache, and returns the records that it is about.
func (c *Client) ChangeNear(ctx context.Context, want admin.NearRequest) (Answer[admin.NearList], error) {
	return post[admin.NearList](ctx, c.extended(shardScanLimit), "/near", want)
}

// AwaitNearChange waits until the records of a committed change are settled, and returns them as they are then. The
// error means that the wait ended first, or that another command has changed one of them.
func (c *Client) AwaitNearChange(ctx context.Context, changed admin.NearList, w Wait) (admin.NearList, error) {
	final := changed
	err := c.awaitNear(ctx, w, func(list admin.NearList) (records []admin.NearRecord, err error) {
		if list.Epoch >= changed.Epoch { // a sidecar that has just restarted may not have the change yet
			final.Epoch = list.Epoch
			final.Records, err = followNear(changed.Records, list.Records)
		}
		return final.Records, err
	})
	return final, err
}

// AwaitNear waits until all records are settled.
func (c *Client) AwaitNear(ctx context.Context, w Wait) error {
	return c.awaitNear(ctx, w, func(list admin.NearList) ([]admin.NearRecord, error) { return list.Records, nil })
}

// awaitNear polls /near until the records that pick returns are settled.
func (c *Client) awaitNear(ctx context.Context, w Wait, pick func(admin.NearList) ([]admin.NearRecord, error)) error {
	pending := "see `ringside near list`"
	return poller[admin.NearList]{
		fetch: c.Near,
		done: func(a Answer[admin.NearList]) (bool, error) {
			records, err := pick(a.Value)
			if err != nil {
				return false, err
			}
			pending = nearProgress(records)
			w.Progress(pending)
			return pending == "", nil
		},
		interrupted: errors.New("interrupted; the change goes on by itself: ringside near list"),
		unreachable: func(cause error) error { return fmt.Errorf("it is not known how far the change is: %w", cause) },
		expired: func(admin.NearList) error {
			return fmt.Errorf("the change has not ended within %v, and goes on: %s", w.Limit, display.Printable(pending))
		},
	}.run(ctx, c, w)
}

// followNear returns the changed records as a later list has them. One that the list leaves out is off.
func followNear(changed, listed []admin.NearRecord) ([]admin.NearRecord, error) {
	records := make([]admin.NearRecord, len(changed))
	for i, was := range changed {
		records[i] = admin.NearRecord{Keys: was.Keys, State: admin.NearOff}
		if at := slices.IndexFunc(listed, func(r admin.NearRecord) bool { return r.Keys == was.Keys }); at >= 0 {
			records[i] = listed[at]
		}
		if records[i].LeaseMS != was.LeaseMS {
			return nil, fmt.Errorf("another command has changed %s meanwhile: see `ringside near list`",
				display.Printable(was.Keys.String()))
		}
	}
	return records, nil
}

// nearProgress says in one line which records are not settled, and what holds them up; "" if all are.
func nearProgress(records []admin.NearRecord) string {
	var parts []string
	for _, r := range records {
		if r.Settled() {
			continue
		}
		text := fmt.Sprintf("the near cache is %s for %v", r.State, r.Keys)
		if r.Obstacle != "" {
			text += " (" + r.Obstacle + ")"
		}
		parts = append(parts, text)
	}
	return strings.Join(parts, "; ")
}
