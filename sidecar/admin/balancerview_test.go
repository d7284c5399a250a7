package admin

import (
	"context"
	"errors"
	"testing"
)

func TestTheBalancerOnThePage(t *testing.T) {
	s := newSetup(t, small(t))
	status := BalancerStatus{State: BalancerWatching, Why: "s2 is above its share"}
	status.Shards = []ShardLoad{{Name: "s2", Load: 812}}
	var failure error
	s.deps.Balancer.Status = func(context.Context) (BalancerStatus, error) { return status, failure }
	page, _ := pageOfServer(t, s, "/ring")
	contains(t, wordsOf(page), "Balancer watching s2 is above its share", "s2 active off – – – 812/s")

	failure = errors.New("the catalog is down")
	page, _ = pageOfServer(t, s, "/ring")
	contains(t, wordsOf(page), "Balancer not known the catalog is down", "s2 active off – – – – 3")
}
