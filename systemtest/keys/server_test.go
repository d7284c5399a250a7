package keys

import (
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/redis/go-redis/v9"

	"ringside/internal/local/realredis"
	"ringside/internal/rig"
)

// A server is a cache server behind its relay.
type server struct {
	t       *testing.T
	name    string
	process *realredis.Server
	direct  *redis.Client // passes neither a sidecar nor the relay
	relay   *rig.Relay
	filters filters
	dead    bool
}

// newServer starts a server. The arguments are redis-server's.
func newServer(t *testing.T, name string, args ...string) *server {
	t.Helper()
	s := &server{t: t, name: name, process: rig.Redis(t, args...)}
	s.direct = rig.DialRedis(t, s.process.Addr(), 0).Client
	s.relay = rig.NewRelay(t, s.process.Addr(), s.filters.tap)
	return s
}

// start starts a new process on the files of the killed one.
func (s *server) start() {
	s.t.Helper()
	rig.Must(s.t, s.process.Restart(s.t.Context()))
	s.relay.Heal()
	s.dead = false
}

func (s *server) kill() {
	s.t.Helper()
	rig.Must(s.t, s.process.Kill())
	s.relay.Refuse()
	s.dead = true
}

func (s *server) keys(pattern string) []string {
	s.t.Helper()
	names, err := s.direct.Keys(s.t.Context(), pattern).Result()
	rig.Must(s.t, err)
	return names
}

// plainKeys lists what the server holds besides ringside's own keys.
func (s *server) plainKeys() []string {
	s.t.Helper()
	return slices.DeleteFunc(s.keys("*"), func(name string) bool { return strings.HasPrefix(name, "rs:") })
}

func (s *server) configure(name, value string) {
	s.t.Helper()
	rig.Must(s.t, s.direct.ConfigSet(s.t.Context(), name, value).Err())
}

// info returns a field of INFO; empty: there is none.
func (s *server) info(field string) string {
	s.t.Helper()
	text, err := s.direct.Info(s.t.Context(), "all").Result()
	rig.Must(s.t, err)
	_, rest, _ := strings.Cut(text, "\n"+field+":")
	value, _, _ := strings.Cut(rest, "\r")
	return value
}

// leaveFree sets maxmemory to so many bytes above what the server uses now.
func (s *server) leaveFree(bytes int) {
	s.t.Helper()
	used, err := strconv.Atoi(s.info("used_memory"))
	rig.Must(s.t, err)
	s.configure("maxmemory", strconv.Itoa(used+bytes))
}
