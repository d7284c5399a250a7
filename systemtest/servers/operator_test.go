package servers

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
)

// A result is how a command of the program ended.
type result struct {
	code           int
	stdout, stderr string
}

// run runs a command against the sidecar, as an operator with the token does.
func (s *sidecar) run(args ...string) result {
	s.r.Helper()
	ctx, cancel := context.WithTimeout(s.r.Context(), waitLimit)
	defer cancel()
	var stdout, stderr strings.Builder
	cmd := exec.CommandContext(ctx, binary, append(args, "--admin", s.admin, "--timeout", waitLimit.String())...)
	cmd.Env, cmd.Stdout, cmd.Stderr = append(os.Environ(), "RINGSIDE_TOKEN="+token), &stdout, &stderr
	err := cmd.Run()
	if _, exited := errors.AsType[*exec.ExitError](err); ctx.Err() != nil || err != nil && !exited {
		s.r.Fatalf("%q: %v\n%s", args, errors.Join(err, ctx.Err()), &stderr)
	}
	return result{cmd.ProcessState.ExitCode(), stdout.String(), stderr.String()}
}

// mustRun returns the standard output of a command that has to succeed.
func (s *sidecar) mustRun(args ...string) string {
	s.r.Helper()
	got := s.run(args...)
	if got.code != 0 {
		s.r.Fatalf("%q through %s: %+v", args, s.name, got)
	}
	return got.stdout
}

// change returns when a change of the cache servers is carried out. After a fault the sidecars may begin a change of
// their own at any moment, so it waits for its turn, as the refusal tells an operator to.
func (s *sidecar) change(args ...string) {
	s.r.Helper()
	var got result
	s.r.eventually(func() error {
		got = s.run(slices.Concat([]string{"cache"}, args, []string{"--wait"})...)
		if strings.Contains(got.stderr, "another change is still being carried out") {
			return errors.New(got.stderr)
		}
		return nil
	})
	if got.code != 0 {
		s.r.Fatalf("cache %q through %s: %+v", args, s.name, got)
	}
}

// wantRefused fails unless a change of the cache servers ends with exit 1 and a reason that has the given words.
func (s *sidecar) wantRefused(words string, args ...string) {
	s.r.Helper()
	if got := s.run(append([]string{"cache"}, args...)...); got.code != 1 || !strings.Contains(got.stderr, words) {
		s.r.Fatalf("cache %q through %s: %+v, want exit 1 with %q", args, s.name, got, words)
	}
}

// awaitProblem waits until `ringside status` ends with exit 1, and has an entry with all the parts.
func (s *sidecar) awaitProblem(parts ...string) {
	s.r.Helper()
	named := func(line string) bool { return containsAll(line, parts...) }
	s.r.eventually(func() error {
		if p, err := s.progress(); err != nil || !slices.ContainsFunc(p.Problems, named) {
			return errors.Join(err, fmt.Errorf("%s has no problem with %q: %+v", s.name, parts, p))
		}
		if got := s.run("status"); got.code != 1 || !slices.ContainsFunc(strings.Split(got.stdout, "\n\n"), named) {
			return fmt.Errorf("status of %s: %+v, want exit 1 with %q", s.name, got, parts)
		}
		return nil
	})
}

func decode[T any](r *fixture, text string) (value T) {
	r.Helper()
	if err := json.Unmarshal([]byte(text), &value); err != nil {
		r.Fatalf("%v: %.300s", err, text)
	}
	return value
}

// clusterID returns the id that `ringside status` shows, whatever its exit code.
func (s *sidecar) clusterID() string {
	s.r.Helper()
	return decode[struct{ Cluster string }](s.r, s.run("status", "--json").stdout).Cluster
}

// nodes is the answer of `ringside nodes --json`.
type nodes struct {
	Members []struct{ Name, State string }
	Caches  []node
}

type node struct {
	Name, Addr, State string
	PlainKeys         string `json:"plain_keys"`
	Mode              string `json:"plain_keys_mode"`
}

func (s *sidecar) nodes() nodes {
	s.r.Helper()
	return decode[nodes](s.r, s.mustRun("nodes", "--json"))
}

// node returns the zero value for a name that the cluster does not have.
func (s *sidecar) node(name string) node {
	s.r.Helper()
	all := s.nodes().Caches
	if i := slices.IndexFunc(all, func(n node) bool { return n.Name == name }); i >= 0 {
		return all[i]
	}
	return node{}
}

// awaitMembers waits until exactly these sidecars are alive, as this one sees it.
func (s *sidecar) awaitMembers(names ...string) {
	s.r.Helper()
	s.r.eventually(func() error {
		var alive []string
		for _, m := range s.nodes().Members {
			if m.State == "alive" {
				alive = append(alive, m.Name)
			}
		}
		if slices.Sort(alive); !slices.Equal(alive, names) {
			return fmt.Errorf("%s sees %v alive, want %v", s.name, alive, names)
		}
		return nil
	})
}
