package keys

import (
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/redis/go-redis/v9"

	"ringside/internal/realredis"
)

// A server is a cache server behind its relay.
type server struct {
	t       *testing.T
	name    string
	relay   *relay
	options realredis.Options
	process *realredis.Server
	direct  atomic.Pointer[redis.Client]
}

// newServer starts a server. The arguments are redis-server's.
func newServer(t *testing.T, name string, args ...string) *server {
	t.Helper()
	s := &server{t: t, name: name, relay: newRelay(t), options: realredis.Options{Dir: t.TempDir(), Args: args}}
	s.start()
	t.Cleanup(s.kill)
	return s
}

// start starts a new process on the files of the last one.
func (s *server) start() {
	s.t.Helper()
	process, err := realredis.Start(s.t.Context(), s.options)
	must(s.t, err)
	s.process = process
	s.direct.Store(connect(s.t, process.Addr()))
	s.relay.leadTo(process.Addr())
}

func (s *server) kill() {
	s.t.Helper()
	s.relay.leadTo("")
	must(s.t, s.process.Kill())
}

// client passes neither a sidecar nor the relay.
func (s *server) client() *redis.Client { return s.direct.Load() }

// connect returns a client that repeats no command, so that the test sees every error.
func connect(t *testing.T, addr string) *redis.Client {
	client := redis.NewClient(&redis.Options{
		Addr: addr, Protocol: 2, DisableIdentity: true, MaxRetries: -1, DialerRetries: 1,
		DialTimeout: waitLimit, ReadTimeout: waitLimit,
	})
	t.Cleanup(func() { _ = client.Close() }) // nothing is under way
	return client
}

func (s *server) keys(pattern string) []string {
	s.t.Helper()
	names, err := s.client().Keys(s.t.Context(), pattern).Result()
	must(s.t, err)
	return names
}

// plainKeys lists what the server holds besides ringside's own keys.
func (s *server) plainKeys() []string {
	s.t.Helper()
	return slices.DeleteFunc(s.keys("*"), func(name string) bool { return strings.HasPrefix(name, "rs:") })
}

func (s *server) configure(name, value string) {
	s.t.Helper()
	must(s.t, s.client().ConfigSet(s.t.Context(), name, value).Err())
}

// info returns a field of INFO; empty: there is none.
func (s *server) info(field string) string {
	s.t.Helper()
	text, err := s.client().Info(s.t.Context(), "all").Result()
	must(s.t, err)
	_, rest, _ := strings.Cut(text, "\n"+field+":")
	value, _, _ := strings.Cut(rest, "\r")
	return value
}

// leaveFree sets maxmemory to so many bytes above what the server uses now.
func (s *server) leaveFree(bytes int) {
	s.t.Helper()
	used, err := strconv.Atoi(s.info("used_memory"))
	must(s.t, err)
	s.configure("maxmemory", strconv.Itoa(used+bytes))
}
