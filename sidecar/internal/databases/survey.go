package databases

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"

	"ringside/cache"
	"ringside/internal/each"
	"ringside/internal/redisinfo"
	"ringside/sidecar/topology"
)

// surveyTimeout bounds each reply of a server, unless the connect timeout is longer.
const surveyTimeout = 2 * time.Second

// Server is what one cache server has said of its databases.
type Server struct {
	// Keys is by database. Keys[0] includes ringside's own keys and the copies of rows.
	Keys [topology.Databases]int64
	// Beyond is Keys for the databases that clients cannot select, if they have any.
	Beyond map[int]int64
	topology.Offer
	Err error // why the server could not be asked; then the rest is zero
}

// Survey is what the cache servers have said, by their names.
type Survey map[string]Server

// Surveyor asks cache servers about their databases. It changes nothing on them.
type Surveyor struct {
	Servers *cache.Servers
}

// Survey asks all servers of t at once, whatever their state.
func (s Surveyor) Survey(ctx context.Context, t *topology.Topology) Survey {
	var configs []cache.ServerConfig
	unknown := Survey{}
	for _, c := range t.Caches {
		if config, err := s.Servers.Config(c.Name); err != nil {
			unknown[c.Name] = Server{Err: err}
		} else {
			configs = append(configs, config)
		}
	}
	survey := s.Ask(ctx, configs)
	maps.Copy(survey, unknown)
	return survey
}

// Elsewhere is Survey.Elsewhere of a new survey.
func (s Surveyor) Elsewhere(ctx context.Context, t *topology.Topology) map[int]string {
	return s.Survey(ctx, t).Elsewhere(t)
}

// Ask is Survey for servers that need not be in a topology yet.
func (s Surveyor) Ask(ctx context.Context, servers []cache.ServerConfig) Survey {
	var mu sync.Mutex // guards survey
	survey := Survey{}
	each.Parallel(servers, func(_ int, config cache.ServerConfig) {
		client := s.Servers.Open(config, surveyTimeout)
		defer client.Close()
		conn := client.Conn()
		defer conn.Close()
		server, err := ask(ctx, conn)
		if err != nil {
			server = Server{Err: err}
		}
		mu.Lock()
		defer mu.Unlock()
		survey[config.Name] = server
	})
	return survey
}

var errLoading = errors.New("it is still loading its data")

func ask(ctx context.Context, conn *redis.Conn) (Server, error) {
	info, err := conn.Info(ctx).Result()
	if err != nil {
		return Server{}, err
	}
	s, err := parseInfo(info)
	if err == nil {
		s.Databases, err = countDatabases(ctx, conn)
	}
	return s, err
}

// parseInfo reads the reply to INFO. A server answers that while it loads, with the keys that it has read so far.
func parseInfo(info string) (Server, error) {
	if cache.InfoNumber(info, "loading") > 0 {
		return Server{}, errLoading
	}
	s := Server{Offer: topology.OfferOf(func(field string) string { return cache.InfoField(info, field) }, 0)}
	all, err := redisinfo.Databases(info)
	if err != nil {
		return Server{}, err
	}
	for n, db := range all {
		switch {
		case n < topology.Databases:
			s.Keys[n] = db.Keys
		case s.Beyond == nil:
			s.Beyond = map[int]int64{n: db.Keys}
		default:
			s.Beyond[n] = db.Keys
		}
	}
	return s, nil
}

// countDatabases returns how many of the databases can be selected. It tries SELECT, because CONFIG is often forbidden,
// and from the top, so that the usual server counts no error.
func countDatabases(ctx context.Context, conn *redis.Conn) (int, error) {
	for n := topology.Databases - 1; n > 0; n-- {
		switch err := conn.Select(ctx, n).Err(); {
		case err == nil:
			return n + 1, nil
		case cache.IsMissing(err):
			return 1, nil
		case !cache.Answered(err), cache.Occupied(err):
			return 0, err
		}
	}
	return 1, nil
}

// Offers returns the offers of the servers that have answered.
func (s Survey) Offers() map[string]topology.Offer {
	offers := make(map[string]topology.Offer, len(s))
	for name, server := range s {
		if server.Err == nil {
			offers[name] = server.Offer
		}
	}
	return offers
}

// WithKeys returns the sorted names of the servers that have keys in database n.
func (s Survey) WithKeys(n int) []string {
	var names []string
	for name, server := range s {
		if server.Keys[n] > 0 {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}
