package sql

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/redis/go-redis/v9"

	"ringside/internal/localcluster"
)

// A sidecar is one process of the program, with the clients that a test needs for it.
type sidecar struct {
	*localcluster.Sidecar
	c     *cluster
	addr  string // of the SQL endpoint
	redis *redis.Client
}

func newSidecar(c *cluster, process *localcluster.Sidecar, addr string) *sidecar {
	options := &redis.Options{Addr: process.Redis, Protocol: 2, MaxRetries: -1, ReadTimeout: waitLimit, PoolSize: 100}
	s := &sidecar{Sidecar: process, c: c, addr: addr, redis: redis.NewClient(options)}
	c.Cleanup(func() {
		_ = s.redis.Close() // no reply is wanted any more
		printed := s.Output()
		if err := s.Panicked(); err != nil || strings.Contains(printed, "fatal error:") {
			c.Errorf("%s has crashed: %v", s.Name, err)
		}
		if c.Failed() {
			c.Logf("%s printed:\n... %s", s.Name, printed[max(0, len(printed)-3000):])
		}
	})
	return s
}

// dsn leads to the sidecar's SQL endpoint. The database may be "app", "app/s2" or "pgbouncer".
func (s *sidecar) dsn(user, database string) string {
	return dsn(s.addr, user, url.PathEscape(database))
}

const nilReply = "(nil)"

// try sends a Redis command once, and returns its reply as text. That of an error begins with "-" and a capital letter.
// Any goroutine may call it.
func (s *sidecar) try(command ...any) string {
	reply, err := s.redis.Do(s.c.Context(), command...).Result()
	if errors.Is(err, redis.Nil) {
		return nilReply
	}
	if _, replied := errors.AsType[redis.Error](err); replied {
		return "-" + err.Error()
	}
	if err != nil {
		return "-NOREPLY " + err.Error()
	}
	return fmt.Sprint(reply)
}

// get returns the value of a key, or nilReply. It asks again only after an error that tells an application to do so.
func (s *sidecar) get(key string) (reply string) {
	s.c.Helper()
	eventually(s.c, func() error {
		reply = s.try("GET", key)
		code, _, _ := strings.Cut(reply, " ")
		if slices.Contains([]string{"-TRYAGAIN", "-OVERLOADED", "-SHARDDOWN", "-CACHEDOWN"}, code) {
			return fmt.Errorf("GET %s at %s: %s", key, s.Name, reply)
		}
		return nil
	})
	return reply
}

// wantGet fails unless get gives this reply at once.
func (s *sidecar) wantGet(key, reply string) {
	s.c.Helper()
	must(s.c, differ("GET "+key+" at "+s.Name, s.get(key), reply))
}

// run runs a command of the program against the sidecar, as an operator with the token does. Any goroutine may call it.
func (s *sidecar) run(args ...string) outcome {
	return tool{env: []string{"RINGSIDE_TOKEN=" + s.c.local.Token}}.run(s.c,
		slices.Concat([]string{s.Binary}, args, []string{"--admin", s.Admin, "--timeout", "1m"})...)
}

// mustRun returns the standard output of a command that has to succeed.
func (s *sidecar) mustRun(args ...string) string {
	s.c.Helper()
	return s.run(args...).succeeded(s.c)
}

// page returns the body of a page of the admin address, such as /metrics.
func (s *sidecar) page(path string) string {
	s.c.Helper()
	request, err := http.NewRequestWithContext(s.c.Context(), http.MethodGet, "http://"+s.Admin+path, nil)
	must(s.c, err)
	request.Close = true
	response, err := http.DefaultClient.Do(request)
	must(s.c, err)
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	must(s.c, err)
	return string(body)
}
