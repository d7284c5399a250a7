package reconcile

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"ringside/internal/sentinel"
	"ringside/internal/wait"
	"ringside/sidecar/handover"
	"ringside/sidecar/topology"
)

// This file decides when a cache server gets another address without a command. It is pure; addresses.go acts.

// A proposal is another address for a server, with what speaks for it.
type proposal struct {
	addr     string
	record   topology.SentinelRecord // zero if the address is that of the configuration file
	later    bool                    // its config-epoch is above the one that the topology records
	majority bool                    // most of the listed Sentinels name it
	first    bool                    // the server has never had a process, and no Sentinel has a higher config-epoch
}

// sentinelVerdict is what follows from the answers of a server's Sentinels.
type sentinelVerdict struct {
	// proposals has the highest config-epoch first.
	proposals []proposal
	// record is what the topology should record for the present address; zero if it has that, or cannot record it.
	record topology.SentinelRecord
	// dissent has the answers that name another server than the present one.
	dissent []sentinel.Answer
	// confirmed is the latest config-epoch of the present address, by the topology or an answer; zero if none is known.
	confirmed topology.SentinelRecord
	// assent says that an answer names the present server.
	assent bool
}

// deposes reports whether most Sentinels name another primary by a later failover than known, in which they named the
// present one. Sentinels that lag, were rebuilt, or have never named the present one depose nothing by their word alone.
func (v sentinelVerdict) deposes(known topology.SentinelRecord) bool {
	return slices.ContainsFunc(v.proposals, func(p proposal) bool {
		return p.majority && p.record.Master == known.Master && p.record.Epoch > known.Epoch
	})
}

// reinstates reports whether the Sentinels stand by the present primary. Their silence does not.
func (v sentinelVerdict) reinstates() bool { return v.assent && len(v.proposals) == 0 }

// judgeAnswers compares the answers of the Sentinels that watch master with server c of t, whose status is s.
func judgeAnswers(
	t *topology.Topology, c *topology.Cache, s Status, master string, answers []sentinel.Answer,
) (v sentinelVerdict) {
	confirmed, recorded := topology.SentinelRecord{}, c.Sentinel.Master == master
	if recorded {
		confirmed = c.Sentinel
	}
	for _, a := range answers {
		switch {
		case a.Addr == "":
		case a.Addr == c.Addr, s.Usable && a.RunID == s.RunID && a.RunID != "": // a process may have several addresses
			confirmed = topology.SentinelRecord{Master: master, Epoch: max(confirmed.Epoch, a.Epoch)}
			v.assent = true
		default:
			v.dissent = append(v.dissent, a)
		}
	}
	v.confirmed = confirmed
	// Files that differ in the name must not replace each other's record for ever.
	if t.Format() >= topology.Format3 && confirmed != c.Sentinel && (recorded || c.Sentinel.Master == "") {
		v.record = confirmed
	}
	slices.SortStableFunc(v.dissent, func(a, b sentinel.Answer) int { return cmp.Compare(b.Epoch, a.Epoch) })
	votes := map[string]int{}
	for _, a := range v.dissent {
		votes[a.Addr]++
	}
	for _, a := range v.dissent {
		p := proposal{
			addr: a.Addr, record: topology.SentinelRecord{Master: master, Epoch: a.Epoch},
			later: recorded && a.Epoch > confirmed.Epoch, majority: 2*votes[a.Addr] > len(answers),
			first: c.Gen == 0 && a.Epoch >= max(confirmed.Epoch, v.dissent[0].Epoch),
		}
		known := slices.ContainsFunc(v.proposals, func(other proposal) bool { return other.addr == a.Addr })
		if !known && (p.later || p.majority || p.first) {
			v.proposals = append(v.proposals, p)
		}
	}
	return v
}

var (
	errUnproven  = errors.New("nothing shows that its keys are the server's present ones")
	errFewAgree  = errors.New("it does not continue the server's data, and too few Sentinels name it")
	errNotLatest = errors.New("it does not continue the server's data, and no higher config-epoch shows a failover")
)

// obstacle returns why a server with status s must not get the proposed address; nil if it may. found is what is at
// that address.
//
// An address from Sentinels needs two of three signs, since each can mislead alone:
//
//   - A higher config-epoch. A Sentinel that outlived a rebuild of the others has one, and older formats record none.
//   - A majority of the Sentinels. They may all lag behind the one that has led a failover.
//   - Replication: the new process continues the present one's data, or the present one has become a replica. An
//     operator may have detached a replica.
//
// So a lagging Sentinel cannot bring the former primary back, and rebuilt ones, whose epochs start again, are followed.
func (p proposal) obstacle(s Status, found handover.Prospect) error {
	if p.record.Master == "" {
		// A file may be outdated, and name the former primary.
		if found.NeedsClaim || found.Lineage < handover.Successor {
			return errUnproven
		}
		return nil
	}
	// The same process is no sign: until the new primary is admitted, the topology still names the former one.
	replication := found.Lineage == handover.Successor || found.Lineage == handover.Earlier && s.replica
	switch {
	case found.NeedsClaim:
		return errUnproven
	case p.first, p.later && p.majority, replication: // a proposal has one of the first two signs
		return nil
	case p.later:
		return errFewAgree
	}
	return errNotLatest
}

// fileGrace is how long a changed address in the file waits for the server to fail at its present one.
const fileGrace = 10 * time.Second

// fileOffer tracks the address that this sidecar's file has for a server. That counts when the file is read, and not
// for ever. Otherwise:
//
//  1. The server moves from A to B, and one file keeps A.
//  2. A becomes a replica of B. Later an operator detaches it, to look at its data.
//  3. B restarts. The sidecar with that file moves the server to A, which lacks all later writes.
type fileOffer struct {
	addr   string
	since  time.Time
	lapsed bool
}

// update takes the address that the file has now, which is empty if it lists none. It reports whether to propose it,
// and whether it has just lapsed unused.
func (o *fileOffer) update(
	addr string, t *topology.Topology, c *topology.Cache, s Status, now time.Time,
) (propose, unused bool) {
	if addr != o.addr {
		*o = fileOffer{addr: addr, since: now}
	}
	switch {
	case o.lapsed:
	case addr == "" || addr == c.Addr:
		o.lapsed = true
	case s.Serves(c) && now.Sub(o.since) >= fileGrace:
		o.lapsed, unused = true, true
	default:
		propose = s.gone(t, c)
	}
	return propose, unused
}

// lookInterval is the time between two looks for a failover by the sidecar of this rank. The pollers subscribe to the
// Sentinels, or dial the server anew every second. One sidecar's look is enough, so the others only stand in for
// pollers that have died unnoticed. 1,000 sidecars make 10 looks a second together.
func lookInterval(rank int) time.Duration {
	return wait.Turns{First: time.Second, Step: time.Second}.Delay(max(0, rank+1-wait.Pollers))
}

// SentinelReport is what a sidecar has found to be wrong with the Sentinels of a server for some seconds.
type SentinelReport struct {
	Listed  int
	Silent  []string // why each Sentinel that gives no answer does not
	Dissent []string // what each Sentinel says that names another server
	// Refused is an address that the Sentinels propose, and Obstacle why the server does not get it. Both may be empty.
	Refused, Obstacle string
}

func describeDissent(a sentinel.Answer) string {
	return fmt.Sprintf("%s names %s (config-epoch %d)", a.Sentinel, a.Addr, a.Epoch)
}
