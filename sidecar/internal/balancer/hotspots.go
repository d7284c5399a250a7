package balancer

import (
	"cmp"
	"fmt"
	"slices"

	"ringside/ring"
	"ringside/shard"
	"ringside/sidecar/admin"
	"ringside/sidecar/internal/shardload"
)

// nameHotSpots updates Hot. A spot is named when it has been beyond trigger for patienceRounds, and stays named while
// it is above the share, so that one near the limit does not come and go.
func (p *policy) nameHotSpots(f facts, s shares) {
	var named []admin.HotSpot
	suspects := map[string]int{}
	for _, spot := range hotSpots(f, s) {
		id := identity(spot)
		if spot.Load > (1+trigger)*spot.Share {
			suspects[id] = p.suspects[id] + 1
		}
		if suspects[id] >= patienceRounds || isAmong(spot, p.Hot) {
			named = append(named, spot)
		}
	}
	p.Hot, p.suspects = named, suspects
}

func identity(spot admin.HotSpot) string { return fmt.Sprint(spot.Home, spot.Vnode, spot.ShardKey) }

func isAmong(spot admin.HotSpot, spots []admin.HotSpot) bool {
	return slices.ContainsFunc(spots, func(other admin.HotSpot) bool { return identity(other) == identity(spot) })
}

// hotSpots returns the pieces of load that are more than the share of their shard and no better off on another.
func hotSpots(f facts, s shares) []admin.HotSpot {
	var spots []admin.HotSpot
	add := func(shardName string, requests float64, spot admin.HotSpot) {
		i := slices.IndexFunc(f.shards, func(n ring.Node) bool { return n.Name == shardName })
		if i >= 0 && s.share[i] > 0 && requests > s.share[i] {
			spot.Shard, spot.Load, spot.Share = shardName, f.load.Rate(requests), f.load.Rate(s.share[i])
			spots = append(spots, spot)
		}
	}
	for v, best := range s.hot {
		if best != int(f.owners[v]) {
			continue
		}
		spot := admin.HotSpot{Vnode: uint16(v)}
		ofVnode := func(k shardload.Key) bool { return int(k.Vnode) == v && k.Override == "" }
		if i := slices.IndexFunc(f.load.Keys, ofVnode); i >= 0 {
			spot.ShardKey, spot.Key = f.load.Keys[i].ShardKey, f.load.Keys[i].Row
		}
		add(f.shards[best].Name, f.load.Vnodes[v], spot)
	}
	for _, k := range f.load.Keys {
		add(k.Override, k.Requests, admin.HotSpot{ShardKey: k.ShardKey, Key: k.Row, Vnode: k.Vnode})
	}
	add(f.home, f.load.Home, admin.HotSpot{Home: true})
	slices.SortFunc(spots, func(a, b admin.HotSpot) int { return cmp.Compare(b.Load, a.Load) })
	for i := range spots {
		spots[i].What, spots[i].Cure = describe(spots[i])
	}
	return spots
}

func describe(spot admin.HotSpot) (what, cure string) {
	const tooHot = "%s is too hot for any move to help"
	weigh := fmt.Sprintf("give shard %s a larger server and a higher weight", spot.Shard)
	switch {
	case spot.Home:
		return fmt.Sprintf("the home tables overload shard %s", spot.Shard),
			"shard the busiest with `ringside table shard TABLE --by COLUMN`, or " + weigh
	case spot.Key != "":
		return fmt.Sprintf(tooHot, "key "+shard.QuoteKey(spot.Key)), "write that row less often or split it, or " + weigh
	case spot.ShardKey != "":
		return fmt.Sprintf(tooHot, "shard key "+shard.QuoteKey(spot.ShardKey)),
			"give it a shard of its own with `ringside override set`, or " + weigh
	}
	return fmt.Sprintf(tooHot, fmt.Sprint("vnode ", spot.Vnode)),
		"find its shard key with `ringside top` and give that a shard of its own with `ringside override set`, " +
			"or " + weigh
}
