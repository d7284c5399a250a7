package keys

import (
	"context"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"ringside/internal/rig"
)

// A step is a place in a hand-over, known by the command that the driver is about to send to a server.
type step struct {
	name    string
	reached func(s *server, command []string) bool
}

// The steps, in their order. The source serves the keys up to beforeHold, and the new owners do from switched on.
var (
	copying    = step{"copying", storesMoreCopies}
	beforeHold = step{"before the hold", marks("held")}
	held       = step{"in the hold", func(_ *server, command []string) bool { return endsWith(command, "sealed") }}
	sealed     = step{"in the hold with sealed copies", marks("handed")}
	switched   = step{"after the switch", func(_ *server, command []string) bool { return is(command, "smismember") }}
)

func is(command []string, name string) bool { return strings.EqualFold(command[0], name) }

func isScript(command []string) bool { return is(command, "eval") || is(command, "evalsha") }

func endsWith(command []string, arg string) bool {
	return isScript(command) && command[len(command)-1] == arg
}

// marks recognises the script that takes a hand-over to a new state in the marker of its source.
func marks(state string) func(*server, []string) bool {
	return func(_ *server, command []string) bool {
		if !isScript(command) || len(command) != 6 || command[3] != "rs:ring" {
			return false
		}
		was, next := strings.Fields(command[4]), strings.Fields(command[5])
		return slices.ContainsFunc(next, func(field string) bool {
			return strings.HasSuffix(field, ":"+state) && !slices.Contains(was, field)
		})
	}
}

// storesMoreCopies recognises the script that stores copies, once the destination has some from that source.
func storesMoreCopies(s *server, command []string) bool {
	const ledger = 5
	return isScript(command) && len(command) > ledger && strings.HasPrefix(command[ledger], "rs:copied:") &&
		s.direct.Exists(context.Background(), command[ledger]).Val() == 1
}

// A trap delays the commands of a step, so that no hand-over gets past it. A driver whose command times out begins
// anew, and comes to the same trap.
type trap struct {
	cluster *cluster
	step    step
	caught  atomic.Int64
	armed   atomic.Bool
	// release delivers the delayed commands, however late that is, and lets all further ones pass.
	release func()
}

// trapAt sets a trap at some servers; none: at all.
func (c *cluster) trapAt(at step, servers ...*server) *trap {
	released := make(chan struct{})
	tr := &trap{cluster: c, step: at}
	tr.armed.Store(true)
	tr.release = sync.OnceFunc(func() {
		tr.disarm()
		close(released)
	})
	c.t.Cleanup(tr.release)
	if len(servers) == 0 {
		servers = c.servers
	}
	for _, s := range servers {
		s.filters.add(func(command []string) {
			if tr.armed.Load() && at.reached(s, command) {
				tr.caught.Add(1)
				<-released
			}
		})
	}
	return tr
}

// await returns when a hand-over has come to the trap.
func (tr *trap) await() {
	tr.cluster.t.Helper()
	rig.Await(tr.cluster.t, "a hand-over is "+tr.step.name, func() bool { return tr.caught.Load() > 0 })
}

// disarm lets further commands pass. Those that were caught stay delayed.
func (tr *trap) disarm() { tr.armed.Store(false) }
