package rig

import (
	"fmt"
	"slices"
	"strconv"
	"testing"

	"ringside/internal/local/localcluster"
	"ringside/internal/local/realpg"
)

// A Cluster is one test's handle of a group of sidecars. A sidecar that logs a panic or a data race fails the test, and
// a test that fails shows the end of the Log.
type Cluster struct {
	// Cluster has the token and the directory. After StartDemo it has the servers too.
	*localcluster.Cluster
	Plan     *Plan // nil after StartDemo
	Sidecars []*Sidecar
	Log      *Log

	t testing.TB
}

// NewCluster returns a cluster without sidecars, on servers that the test has started before.
func NewCluster(t testing.TB, plan Plan) *Cluster {
	t.Helper()
	Permit(t)
	if plan.Program == "" {
		plan.Program = Program(t)
	}
	c := &Cluster{Plan: &plan, Log: &Log{}, t: t}
	o := localcluster.Options{Binary: plan.Program, FreePorts: true, SidecarLog: c.Log.Writer}
	o.Env = func(*localcluster.Cluster, string) []string { return plan.Env }
	o.Render = func(s *localcluster.Sidecar) string { return s.OwnConfig(plan.Label) + plan.yaml(s.Postgres) + s.Extra }
	if plan.InProcess != nil {
		o.Launch = plan.InProcess.launch
	}
	c.own(localcluster.New(o))
	return c
}

// Start returns a cluster with so many sidecars, which are ready.
func Start(t testing.TB, plan Plan, sidecars int) *Cluster {
	t.Helper()
	c := NewCluster(t, plan)
	for range sidecars {
		c.Add().MustStart()
	}
	return c
}

// StartDemo starts the cluster of `ringside demo` with 40 users and Patient limits. It has servers of its own, which
// the test may kill. change may be nil.
func StartDemo(t testing.TB, change func(*localcluster.Options)) *Cluster {
	t.Helper()
	Permit(t)
	c := &Cluster{Log: &Log{}, t: t}
	o := localcluster.DefaultOptions()
	o.Binary, o.FreePorts, o.Log, o.SidecarLog = Program(t), true, c.Log.Writer("server"), c.Log.Writer
	o.Rows, o.Config, o.Settings = 40, Patient().YAML(), realpg.TestSettings(nil)
	if change != nil {
		change(&o)
	}
	c.own(localcluster.Start(t.Context(), o))
	c.wrapSidecars()
	return c
}

// BasePort reserves a --base-port for a `ringside demo` that the test runs itself.
func BasePort(t testing.TB) int {
	t.Helper()
	Permit(t)
	base, reservation, err := localcluster.ReserveBase(localcluster.DefaultOptions())
	Must(t, err)
	t.Cleanup(func() { Must(t, reservation.Close()) })
	return base
}

func (c *Cluster) own(started *localcluster.Cluster, err error) {
	c.t.Helper()
	c.Log.checkAtEnd(c.t)
	Must(c.t, err)
	c.Cluster = started
	c.t.Cleanup(func() { Must(c.t, started.Stop()) })
	if !isShared(c.t) {
		current.shared.stopIdle(c.t)
	}
}

// For returns another test's handle of the same processes, for a subtest or a Shared cluster.
func (c *Cluster) For(t testing.TB) *Cluster {
	other := &Cluster{Cluster: c.Cluster, Plan: c.Plan, Log: c.Log, t: t}
	c.Log.checkAtEnd(t)
	if isShared(c.t) {
		current.shared.use(t, c)
	}
	other.wrapSidecars()
	return other
}

func (c *Cluster) wrapSidecars() {
	for _, s := range c.Cluster.Sidecars[len(c.Sidecars):] {
		c.Sidecars = append(c.Sidecars, newSidecar(c, s))
	}
}

// Add describes the next of a1, a2 and so on, with an empty data_dir. It does not start the sidecar.
func (c *Cluster) Add() *Sidecar { return c.AddNamed("a" + strconv.Itoa(len(c.Cluster.Sidecars)+1)) }

// AddNamed is Add with a name. Each sidecar has all others as its seeds, since a test may stop any.
func (c *Cluster) AddNamed(name string) *Sidecar {
	added := c.NewSidecar(name, len(c.Cluster.Sidecars)+1)
	added.Join = nil
	for _, s := range c.Cluster.Sidecars {
		added.Join, s.Join = append(added.Join, s.Gossip), append(s.Join, added.Gossip)
	}
	c.Cluster.Sidecars = append(c.Cluster.Sidecars, added)
	c.wrapSidecars()
	return c.Sidecars[len(c.Sidecars)-1]
}

// First is the sidecar that a test asks when any would do.
func (c *Cluster) First() *Sidecar { return c.Sidecars[0] }

// Running returns the sidecars that have been launched and have not ended.
func (c *Cluster) Running() []*Sidecar {
	return slices.DeleteFunc(slices.Clone(c.Sidecars), func(s *Sidecar) bool { return !s.Running() })
}

// AwaitMembers waits until gossip has joined all running sidecars. A sidecar is ready before that.
func (c *Cluster) AwaitMembers() {
	c.t.Helper()
	type member struct{ Name, State string }
	for _, s := range c.Running() {
		Eventually(c.t, func() error {
			members := Decode[struct{ Members []member }](c.t, s.Page("/members")).Members
			for _, peer := range c.Running() {
				if !slices.Contains(members, member{peer.Name, "alive"}) {
					return fmt.Errorf("%s does not see %s alive: %v", s.Name, peer.Name, members)
				}
			}
			return nil
		})
	}
}
