package reconcile

import (
	"context"
	"log/slog"
	"strings"
	"time"

	"ringside/cache"
	"ringside/internal/cachepolicy"
	"ringside/internal/each"
	"ringside/internal/resultcache"
	"ringside/internal/tabletoken"
	"ringside/internal/wait"
	"ringside/sidecar/topology"
)

const (
	// shortenerInterval is the time between two readings of the servers' Health.
	shortenerInterval = 2 * time.Second
	// shortenTimeout bounds one pass over a server's keys, and shortenRetry is the pause after one that has failed.
	shortenTimeout = 10 * time.Minute
	shortenRetry   = 30 * time.Second
)

// shortenScript gives the keys that would outlive ARGV[1] milliseconds between half of that and all of it, so that
// they do not expire at once. It returns how many there were. Only results and values are changed: a writer's poison
// may have replaced a token since the scan, and must keep its life.
const shortenScript = `
local longest, shortened = tonumber(ARGV[1]), 0
for i, key in ipairs(KEYS) do
	if redis.call('PTTL', key) > longest and redis.call('GETRANGE', key, 0, 0):match('[RV]') then
		shortened = shortened + redis.call('PEXPIRE', key, math.floor(longest * (1 + i / #KEYS) / 2))
	end
end
return shortened`

// Shortener takes back the long lives of cached results from a server that does not evict, once it is nearly as full
// as results may make it. They were granted while it had memory to spare, which plain keys may have taken since. So
// results that nobody reads keep neither new ones nor plain keys out for longer than with the default result_ttl.
//
// Set the exported fields before Run.
type Shortener struct {
	TTL      time.Duration // postgres.result_ttl
	Topology *topology.Holder
	Servers  *cache.Servers
	Health   *Health
	Rank     func() int // this sidecar's position among those with the SQL port, from 0; the first one acts
	Log      *slog.Logger

	shortened map[string]bool // the servers that have had no memory to spare since their last pass
}

// Run works until ctx ends.
func (s *Shortener) Run(ctx context.Context) error {
	if s.TTL <= cachepolicy.DefaultResultTTL {
		<-ctx.Done()
		return nil
	}
	s.shortened = map[string]bool{}
	for pause := shortenerInterval; wait.Rest(ctx, pause) == nil; {
		pause = shortenerInterval
		t := s.Topology.Current()
		for _, c := range t.Caches {
			server := resultcache.Server{Name: c.Name}
			server.Used, server.Limit = s.Health.Memory(t, c.Name)
			if !s.due(server) || s.Rank() != 0 {
				continue
			}
			if err := s.shorten(ctx, c.Name); err != nil {
				s.Log.Debug("the lives of cached results are not shortened yet", "server", c.Name, "error", err)
				pause = shortenRetry
			}
		}
	}
	return nil
}

// due reports whether a server needs a pass. One is enough until results can get long lives there again.
func (s *Shortener) due(server resultcache.Server) bool {
	if server.BelowHalf() {
		delete(s.shortened, server.Name)
	}
	return server.NearCeiling() && !s.shortened[server.Name]
}

// shorten makes one pass over a server's keys.
func (s *Shortener) shorten(ctx context.Context, server string) error {
	ctx, cancel := context.WithTimeout(ctx, shortenTimeout)
	defer cancel()
	client, err := s.Servers.Raw(server)
	if err != nil {
		return err
	}
	defer func() { _ = client.Close() }() // every reply has been read
	var total int64
	err = cache.EachPage(ctx, client, cache.Prefix+"[0-9]*", func(names []string) (bool, error) {
		names = each.Filter(names, mayLiveLong)
		if len(names) == 0 {
			return true, nil
		}
		count, err := client.Eval(ctx, shortenScript, names, cachepolicy.DefaultResultTTL.Milliseconds()).Int64()
		total += count
		return true, err
	})
	if err != nil {
		return err
	}
	s.shortened[server] = true
	if total > 0 {
		s.Log.Info("a cache server is short of memory, so its cached results expire sooner", "server", server,
			"entries", total, "within", cachepolicy.DefaultResultTTL)
	}
	return nil
}

// mayLiveLong reports whether a name is that of a result, or of the token of a value.
func mayLiveLong(name string) bool {
	_, _, key, _ := cache.ParseName(name)
	id, isToken := tabletoken.Parse([]byte(key))
	return isToken && id.IsValue() || strings.HasPrefix(key, resultcache.Prefix)
}
