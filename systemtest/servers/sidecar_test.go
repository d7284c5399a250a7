package servers

import (
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"ringside/internal/rig"
)

// A sidecar is one process of the program, or the place of one. As an endpoint it is what applications connect to.
type sidecar struct {
	*rig.Sidecar
	endpoint
	cluster *cluster
}

// add describes a further sidecar, with an empty data_dir. It does not start it.
func (c *cluster) add() *sidecar {
	added := c.AddNamed(c.prefix + strconv.Itoa(len(c.sidecars)+1))
	s := &sidecar{added, endpoint{c.r, added.Redis}, c}
	c.sidecars = append(c.sidecars, s)
	return s
}

// start is MustStart for a chain of calls.
func (s *sidecar) start() *sidecar {
	s.r.Helper()
	s.MustStart()
	return s
}

// wantNoStart launches the sidecar, and fails unless it ends with an error that has all the parts.
func (s *sidecar) wantNoStart(parts ...string) {
	s.r.Helper()
	rig.Must(s.r, s.Launch())
	rig.Await(s.r, s.Name+" ends", func() bool { return !s.Running() })
	if err := s.Err(); err == nil || !rig.ContainsAll(s.Output(), parts...) {
		s.r.Fatalf("%s has ended with %v, want an error with %q", s.Name, err, parts)
	}
}

// progress is the answer of /changes.
type progress struct {
	Cluster  string
	Epoch    uint64
	Changing bool
	Summary  string
	Servers  []serverProgress
	Problems []string
}

type serverProgress struct {
	Name, State, Fault string
	Well               bool
	Votes              []string
	PlainKeys          string `json:"plain_keys"`
}

// server returns the zero value for a name that the cluster does not have.
func (p progress) server(name string) serverProgress {
	if i := slices.IndexFunc(p.Servers, func(s serverProgress) bool { return s.Name == name }); i >= 0 {
		return p.Servers[i]
	}
	return serverProgress{}
}

func (s *sidecar) progress() (p progress, err error) {
	body, err := s.TryPage("/changes")
	if err == nil {
		err = json.Unmarshal([]byte(body), &p)
	}
	return p, err
}

// awaitMetric waits until /metrics has a line.
func (s *sidecar) awaitMetric(line string) {
	s.r.Helper()
	rig.Eventually(s.r, func() error {
		body, err := s.TryPage("/metrics")
		if err == nil && !strings.Contains(body, "\n"+line+"\n") {
			err = fmt.Errorf("the metrics of %s do not have %s", s.Name, line)
		}
		return err
	})
}
