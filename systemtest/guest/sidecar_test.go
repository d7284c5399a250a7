package guest

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"strings"

	"github.com/redis/go-redis/v9"

	"ringside/internal/localcluster"
)

// A sidecar is one process of the program, or the place of one, with the clients that a test needs for it.
type sidecar struct {
	*localcluster.Sidecar
	c        *cluster
	token    string
	client   *redis.Client
	launched bool
}

func newSidecar(c *cluster, process *localcluster.Sidecar, token string) *sidecar {
	options := &redis.Options{Addr: process.Redis, Protocol: 2, MaxRetries: -1, ReadTimeout: waitLimit, PoolSize: 100}
	s := &sidecar{Sidecar: process, c: c, token: token, client: redis.NewClient(options)}
	c.Cleanup(func() {
		_ = s.client.Close() // no reply is wanted any more
		if !s.launched {
			return
		}
		printed := s.Output()
		if strings.Contains(printed, "panic:") || strings.Contains(printed, "fatal error:") {
			c.Errorf("%s has crashed", s.Name)
		}
		if c.Failed() {
			c.Logf("%s printed:\n... %s", s.Name, printed[max(0, len(printed)-8000):])
		}
	})
	return s
}

// tryStart starts the process with the present plan, and waits until it is ready. The error has what it printed.
func (s *sidecar) tryStart() error {
	s.Extra, s.launched = s.c.config(), true
	return s.Start(s.c.Context())
}

func (s *sidecar) start() {
	s.c.Helper()
	s.c.must(s.tryStart())
}

// reload hands the sidecar the present plan, and reports whether the sidecar has accepted it.
func (s *sidecar) reload() (accepted bool) {
	s.c.Helper()
	const taken, refused = `configuration reloaded" changed=`, "reload failed"
	before := s.Output()
	more := func(line string) bool { return strings.Count(s.Output(), line) > strings.Count(before, line) }
	s.Extra = s.c.config()
	s.c.must(s.Reload())
	s.c.eventually(func() error {
		if accepted = more(taken); !accepted && !more(refused) {
			return fmt.Errorf("%s has not read its configuration", s.Name)
		}
		return nil
	})
	return accepted
}

const nilReply = "(nil)"

// try sends a Redis command once, and returns its reply as text. That of an error begins with "-" and a capital letter.
// Any goroutine may call it.
func (s *sidecar) try(command ...any) string {
	reply, err := s.client.Do(s.c.Context(), command...).Result()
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

// mayPass reports whether a reply tells an application to repeat its command.
func mayPass(reply string) bool {
	code, _, _ := strings.Cut(reply, " ")
	return slices.Contains([]string{"-TRYAGAIN", "-OVERLOADED", "-SHARDDOWN", "-CACHEDOWN"}, code)
}

// do repeats a command while it gets an error that may pass, so the command must be idempotent.
func (s *sidecar) do(command ...any) (reply string) {
	s.c.Helper()
	s.c.eventually(func() error {
		if reply = s.try(command...); mayPass(reply) {
			return fmt.Errorf("%v at %s: %s", command, s.Name, reply)
		}
		return nil
	})
	return reply
}

// want fails unless do gives this reply.
func (s *sidecar) want(reply string, command ...any) {
	s.c.Helper()
	if got := s.do(command...); got != reply {
		s.c.Fatalf("%v at %s: got %.300s, want %.300s", command, s.Name, got, reply)
	}
}

// await repeats a command until it gets this reply.
func (s *sidecar) await(reply string, command ...any) {
	s.c.Helper()
	s.c.eventually(func() error {
		if got := s.try(command...); got != reply {
			return fmt.Errorf("%v at %s: got %.300s, want %.300s", command, s.Name, got, reply)
		}
		return nil
	})
}

// cached reads a row, and says why its copy may end before waitLimit; nil if it lasts, or its absence is cached.
func (s *sidecar) cached(key string) error {
	s.c.Helper()
	s.do("GET", key)
	const absent = -2
	if life := decode[float64](s.c, s.do("TTL", key)); life != absent && life < 2*waitLimit.Seconds() {
		return fmt.Errorf("the copy of %s has %v s to live", key, life)
	}
	return nil
}

// numbered returns the keys name:1 to name:n.
func numbered(name string, n int) (keys []string) {
	for id := 1; id <= n; id++ {
		keys = append(keys, fmt.Sprintf("%s:%d", name, id))
	}
	return keys
}

// An outcome is how a command of the program ended.
type outcome struct {
	code           int // -1: it did not start, or did not end within waitLimit
	stdout, stderr string
}

// run runs a command of the program against the sidecar, as an operator with the token does.
func (s *sidecar) run(args ...string) outcome {
	ctx, cancel := context.WithTimeout(s.c.Context(), waitLimit)
	defer cancel()
	cmd := exec.CommandContext(ctx, binary, slices.Concat(args, []string{"--admin", s.Admin, "--timeout", "1m"})...)
	cmd.Env = append(os.Environ(), "RINGSIDE_TOKEN="+s.token)
	var stderr strings.Builder
	cmd.Stderr = &stderr
	stdout, _ := cmd.Output() // the exit code says it
	return outcome{cmd.ProcessState.ExitCode(), string(stdout), stderr.String()}
}

// mustRun returns the standard output of a command that has to succeed.
func (s *sidecar) mustRun(args ...string) string {
	s.c.Helper()
	o := s.run(args...)
	if o.code != 0 {
		s.c.Fatalf("ringside %s: exit %d\n%s%s", strings.Join(args, " "), o.code, o.stdout, o.stderr)
	}
	return o.stdout
}

// get returns the body of a page of the admin address, such as /metrics.
func (s *sidecar) get(path string) string {
	s.c.Helper()
	request, err := http.NewRequestWithContext(s.c.Context(), http.MethodGet, "http://"+s.Admin+path, nil)
	s.c.must(err)
	request.Close = true
	response, err := http.DefaultClient.Do(request)
	s.c.must(err)
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	s.c.must(err)
	return string(body)
}

// decode reads the JSON of a page or a command.
func decode[T any](c *cluster, text string) (value T) {
	c.Helper()
	if err := json.Unmarshal([]byte(text), &value); err != nil {
		c.Fatalf("not the expected JSON (%v): %.300s", err, text)
	}
	return value
}

// following says why the sidecar does not trust the invalidation of some shard; nil if it trusts all.
func (s *sidecar) following() error {
	s.c.Helper()
	type shard struct {
		State    string
		Degraded bool
	}
	page := s.get("/invalidation")
	shards := decode[struct{ Shards []shard }](s.c, page).Shards
	untrusted := func(x shard) bool { return x.Degraded || x.State != "active" && x.State != "standby" }
	if len(shards) < s.c.plan.shards || slices.ContainsFunc(shards, untrusted) {
		return fmt.Errorf("the invalidation at %s: %s", s.Name, page)
	}
	return nil
}
