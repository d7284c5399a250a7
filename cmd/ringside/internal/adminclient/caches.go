package adminclient

import (
	"context"
	"errors"
	"fmt"

	"ringside/internal/display"
	"ringside/sidecar/admin"
)

// changeRequest is the body of a change. It omits unset fields, because older sidecars reject those they do not know.
type changeRequest struct {
	Name      string `json:"name,omitempty"`
	Addr      string `json:"addr,omitempty"`
	Weight    *int64 `json:"weight,omitempty"`
	Flush     bool   `json:"flush,omitempty"`
	PlainKeys string `json:"plain_keys,omitempty"`
	Adopt     bool   `json:"adopt,omitempty"`
	LoseKeys  bool   `json:"lose_keys,omitempty"`
}

// Change requests a change of the cache servers, a database or the cluster's format; the verb selects the route. It
// returns once the change is committed, which is before it is carried out.
func (c *Client) Change(ctx context.Context, change admin.Change) (Answer[admin.Changed], error) {
	if ofDatabase(change) {
		request := databaseRequest{Number: change.Database, To: change.Name, DryRun: change.DryRun}
		return post[admin.Changed](ctx, c, "/databases/"+string(change.Verb), request)
	}
	path := "/caches/" + string(change.Verb)
	if change.Verb == admin.UpgradeCluster {
		path = "/cluster/upgrade"
	}
	request := changeRequest{
		Name: change.Name, Addr: change.Addr, Flush: change.Flush,
		PlainKeys: change.PlainKeys, Adopt: change.Adopt, LoseKeys: change.LoseKeys,
	}
	if change.Verb == admin.AddCache || change.Verb == admin.WeighCache {
		request.Weight = &change.Weight // sent even if it is 0
	}
	return post[admin.Changed](ctx, c, path, request)
}

// AwaitChange waits until a change that was committed in the given epoch is carried out, and returns the final
// progress. The error says why the change is not complete, or that it lost keys.
func (c *Client) AwaitChange(ctx context.Context, change admin.Change, epoch uint64, w Wait) (admin.Progress, error) {
	return c.awaitProgress(ctx, w, func(p *admin.Progress) (bool, error) { return changeDone(p, change, epoch) })
}

// AwaitAdoption waits for the end of an admin.AdoptKeys change. Only the sidecar that took the request knows the
// result, and it keeps it in memory.
func (c *Client) AwaitAdoption(ctx context.Context, w Wait) (*admin.Adoption, error) {
	final, err := c.awaitProgress(ctx, w, func(p *admin.Progress) (bool, error) {
		if p.Adoption == nil {
			return false, errors.New("the sidecar was restarted, and no key is lost: run the command again")
		}
		return p.Adoption.Done, nil
	})
	return final.Adoption, err
}

func (c *Client) awaitProgress(
	ctx context.Context, w Wait, done func(*admin.Progress) (bool, error),
) (final admin.Progress, err error) {
	err = poller[admin.Progress]{
		fetch: c.Progress,
		done: func(a Answer[admin.Progress]) (bool, error) {
			final = a.Value
			w.Progress(final.Summary)
			return done(&final)
		},
		interrupted: errors.New(
			"interrupted; the change goes on by itself: /changes and the ring page say how far it is"),
		unreachable: func(cause error) error {
			return fmt.Errorf("the change was committed, but it is not known how far it is: %w", cause)
		},
		expired: func(p admin.Progress) error {
			return fmt.Errorf("not carried out within %v, and it goes on: %s",
				w.Limit, display.Printable(display.OneLine(p.Summary)))
		},
	}.run(ctx, c, w)
	return final, err
}
