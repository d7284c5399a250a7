package admin

import (
	"context"
	"time"

	"ringside/internal/each"
)

// The balancer's status costs a query of all sidecars for their load, so the page asks for it less often.
const (
	balancerFresh  = 5 * time.Second
	balancerWithin = 3 * time.Second
)

// askBalancer returns the zero status if there is no balancer, or no shard for it to balance.
func (s *Server) askBalancer(ctx context.Context) (BalancerStatus, error) {
	if t := s.deps.Topology.Current(); s.deps.Balancer.Status == nil || t == nil || len(t.Shards) == 0 {
		return BalancerStatus{}, nil
	}
	return s.deps.Balancer.Status(ctx)
}

// balancerView is the balancer on the page.
type balancerView struct {
	Mark  mark
	Why   string
	loads []ShardLoad
}

// newBalancerView takes what shared.get returns. It is nil if there is no balancer.
func newBalancerView(status BalancerStatus, recent bool, err error) *balancerView {
	switch {
	case err != nil:
		return &balancerView{Mark: mark{levelWarn, "not known"}, Why: err.Error()}
	case !recent:
		return &balancerView{Mark: mark{Word: "not known"}, Why: "its answer has not come yet"}
	case status.State == "":
		return nil
	}
	v := &balancerView{Mark: mark{Word: string(status.State)}, Why: status.Why, loads: status.Shards}
	if status.State == BalancerPaused || status.State == BalancerWaiting {
		v.Mark.Level = levelWarn
	}
	return v
}

// Load writes the load that all sidecars put on a shard.
func (v *balancerView) Load(shard string) string {
	if load, ok := each.Find(v.loads, func(l ShardLoad) bool { return l.Name == shard }); ok {
		return rate(load.Load)
	}
	return notMeasured
}
