package servers

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"ringside/internal/rig"
)

// change returns when a change of the cache servers is carried out.
func (s *sidecar) change(args ...string) {
	s.r.Helper()
	s.MustRun(slices.Concat([]string{"cache"}, args, []string{"--wait"})...)
}

// wantRefused fails unless a change of the cache servers ends with exit 1 and a reason that has the given words.
func (s *sidecar) wantRefused(words string, args ...string) {
	s.r.Helper()
	if got := s.Run(append([]string{"cache"}, args...)...); got.Code != 1 || !strings.Contains(got.Stderr, words) {
		s.r.Fatalf("cache %q through %s: %+v, want exit 1 with %q", args, s.Name, got, words)
	}
}

// awaitProblem waits until `ringside status` ends with exit 1, and has an entry with all the parts.
func (s *sidecar) awaitProblem(parts ...string) {
	s.r.Helper()
	named := func(line string) bool { return rig.ContainsAll(line, parts...) }
	rig.Eventually(s.r, func() error {
		if p, err := s.progress(); err != nil || !slices.ContainsFunc(p.Problems, named) {
			return errors.Join(err, fmt.Errorf("%s has no problem with %q: %+v", s.Name, parts, p))
		}
		if got := s.Run("status"); got.Code != 1 || !slices.ContainsFunc(strings.Split(got.Stdout, "\n\n"), named) {
			return fmt.Errorf("status of %s: %+v, want exit 1 with %q", s.Name, got, parts)
		}
		return nil
	})
}

// clusterID returns the id that `ringside status` shows, whatever its exit code.
func (s *sidecar) clusterID() string {
	s.r.Helper()
	return rig.Decode[struct{ Cluster string }](s.r, s.Run("status", "--json").Stdout).Cluster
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
	return rig.Decode[nodes](s.r, s.MustRun("nodes", "--json"))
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
	rig.Eventually(s.r, func() error {
		var alive []string
		for _, m := range rig.Decode[nodes](s.r, s.Page("/members")).Members {
			if m.State == "alive" {
				alive = append(alive, m.Name)
			}
		}
		if slices.Sort(alive); !slices.Equal(alive, names) {
			return fmt.Errorf("%s sees %v alive, want %v", s.Name, alive, names)
		}
		return nil
	})
}
