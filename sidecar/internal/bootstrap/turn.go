package bootstrap

import (
	"context"
	cryptorand "crypto/rand"
	"math/rand/v2"
	"strconv"
	"time"

	"ringside/internal/wait"
	"ringside/sidecar/internal/peers"
	"ringside/sidecar/topology"
)

// Sidecars that start together take turns, or their first sessions could fill the catalog's server. That server cannot
// arbitrate, since asking it takes a session. A cache server has connections to spare, so the turns are leases there.

const (
	// turnName begins the names of the leases. Released builds know this prefix as one of ringside's own.
	turnName     = topology.CarryPrefix + "ringside-start:"
	startsAtOnce = 6
	// turnTTL ends the turn of a sidecar that has died, or that waits for a silent server.
	turnTTL = 3 * time.Second
	// A sidecar that has waited for between turnWait and twice that starts without a turn.
	turnWait = 15 * time.Second
	turnPoll = 100 * time.Millisecond
	// turnCall bounds a request to the cache server, which the start does not depend on.
	turnCall = 500 * time.Millisecond

	// takeTurn returns the number of the lease that it took, -1 if none is free, and 0 on a server that no cluster has
	// marked. KEYS are the marker and the leases, and ARGV the holder and turnTTL.
	takeTurn = `if redis.call('exists', KEYS[1]) == 0 then return 0 end
for i = 2, #KEYS do
	if redis.call('set', KEYS[i], ARGV[1], 'nx', 'px', ARGV[2]) then return i - 1 end
end
return -1`
	endTurn = `if redis.call('get', KEYS[1]) == ARGV[1] then redis.call('del', KEYS[1]) end return 0`
)

// awaitTurn returns when this sidecar may connect to the catalog, at once if the first cache server of its file fails.
// The caller calls end when the shards are set up.
func (s *Starter) awaitTurn(ctx context.Context) (end func()) {
	if len(s.Config.Caches) == 0 || !peers.HasSeeds(s.Config) {
		return func() {}
	}
	server, err := s.locate(ctx, s.Config.Caches[0])
	if err != nil {
		return func() {}
	}
	client, token := s.Servers.Open(s.ServerConfig(server), turnCall), cryptorand.Text()
	run := func(script string, keys ...string) (int, error) {
		ctx, cancel := context.WithTimeout(ctx, turnCall)
		defer cancel()
		return client.Eval(ctx, script, keys, token, turnTTL.Milliseconds()).Int()
	}
	keys := []string{topology.MarkerName}
	for n := range startsAtOnce {
		keys = append(keys, turnName+strconv.Itoa(n+1))
	}
	for deadline := time.Now().Add(turnWait + rand.N(turnWait)); ; {
		n, err := run(takeTurn, keys...)
		if err == nil && n > 0 {
			return func() {
				_, _ = run(endTurn, keys[n]) // otherwise the lease runs out
				_ = client.Close()
			}
		}
		if err != nil || n == 0 || time.Now().After(deadline) || wait.Sleep(ctx, turnPoll+rand.N(turnPoll)) != nil {
			_ = client.Close() // it holds nothing
			return func() {}
		}
	}
}

func (s *Starter) leaveTurn() {
	if s.endTurn != nil {
		s.endTurn()
		s.endTurn = nil
	}
}
