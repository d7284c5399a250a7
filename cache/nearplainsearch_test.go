//go:build !race

package cache

import (
	"fmt"
	"testing"
)

// An exhaustive search through the near cache of plain keys, which have no shard to fence their writers: one key on one
// server, a sidecar that reads it over the link of nearlink_test.go, and one that writes it. The change has three
// epochs. Either sidecar may never hear of one, and then the server's marker and the names of its callers stop it, as
// in package handover.
//
// Guards P3 for keys with a near prefix.

// plainRules are what can be left out.
type plainRules struct {
	linkRules
	waits     bool // the reply to a write is held for one lease
	twoSteps  bool // as in nearRules
	callers   bool // the next epoch comes when no caller is of an earlier one
	linkCalls bool // the link is a caller too
	marker    bool // a sidecar does not use a new connection to a server whose marker is ahead of it
	hold      bool // and the next epoch comes more than a lease after the last such caller
}

type plainModel struct {
	plainRules
	from, to nearSetting
	// handsOver makes the change a hand-over. In its second epoch commands are held, and in its third the key is
	// written on another server, while the old one has it still.
	handsOver bool
}

// The actors, which also number the waits.
const (
	plainReader = iota
	plainWriter
	plainDriver
)

type plainState struct {
	epoch, marker  uint8
	heard, name    [2]uint8 // the epoch that a sidecar has, and that which its connection is named by
	closed         bool     // the writer's connection
	holding        bool     // the driver has seen no caller of an earlier epoch
	write, writeBy uint8    // idle, inTransaction, answering or stopped; the epoch by which it was sent
	entry          modelEntry
	acked          uint8
	link           nearLink
}

func (m *plainModel) setting(epoch uint8) nearSetting {
	return settingsBetween(m.from, m.to, m.twoSteps)[epoch]
}

func (m *plainModel) search() (found string, states int) {
	start := plainState{entry: modelEntry{is: value}}
	seen := map[plainState]struct{}{start: {}}
	for queue := []plainState{start}; len(queue) > 0; queue = queue[1:] {
		s := queue[0]
		next := func(change func(n *plainState)) {
			n := s
			change(&n)
			if _, ok := seen[n]; !ok {
				seen[n] = struct{}{}
				queue = append(queue, n)
			}
		}
		if m.read(s, next) {
			return fmt.Sprintf("a near read is older than an acknowledged write: %+v", s), len(seen)
		}
		m.write(s, next)
		m.drive(s, next)
	}
	return "", len(seen)
}

func (m *plainModel) read(s plainState, next func(func(*plainState))) (stale bool) {
	epoch := s.heard[plainReader]
	uses := m.setting(epoch).lease && (!m.handsOver || epoch == 0)
	connects := epoch >= s.marker || !m.marker || !m.linkCalls
	next(func(n *plainState) { n.heard[plainReader] = s.epoch })
	next(func(n *plainState) { n.name[plainReader] = epoch })
	m.steps(s.link, s.entry, uses, connects, func(l nearLink) { next(func(n *plainState) { n.link = l }) })
	return uses && m.stale(s.link, s.acked)
}

func (m *plainModel) write(s plainState, next func(func(*plainState))) {
	epoch := s.heard[plainWriter]
	next(func(n *plainState) { n.heard[plainWriter] = s.epoch })
	next(func(n *plainState) { // what the server has not executed by then, it never will
		if n.closed = true; s.write == inTransaction {
			n.write = stopped
		}
	})
	if s.write != inTransaction && (!s.closed || epoch >= s.marker || !m.marker) { // the name follows the write
		next(func(n *plainState) { n.name[plainWriter], n.closed = epoch, false })
	}
	switch {
	case s.write == idle && !s.closed && !(m.handsOver && epoch == 1):
		next(func(n *plainState) { n.write, n.writeBy = inTransaction, epoch })
	case s.write == inTransaction:
		next(func(n *plainState) {
			if n.write = answering; !m.handsOver || s.writeBy == 0 {
				n.entry.arg = 1
				n.link.changed()
			}
			n.link.beginWait(plainWriter)
		})
	case s.write == answering:
		next(func(n *plainState) {
			if n.write, n.acked = stopped, 1; m.waits && m.setting(s.writeBy).wait {
				n.link.endWait(plainWriter)
			}
		})
	}
}

// drive takes the cluster from epoch to epoch. It ends the connections that lag, which may happen at any time anyway.
func (m *plainModel) drive(s plainState, next func(func(*plainState))) {
	writerLags := !s.closed && s.name[plainWriter] < s.epoch
	linkLags := m.linkCalls && !s.link.ended && s.name[plainReader] < s.epoch
	switch {
	case s.epoch == 2:
	case s.marker < s.epoch:
		next(func(n *plainState) { n.marker = s.epoch })
	case s.holding:
		next(func(n *plainState) {
			if n.epoch, n.holding = s.epoch+1, false; s.epoch > 0 && m.hold && !m.handsOver {
				n.link.endWait(plainDriver)
			}
		})
	case !m.callers || !writerLags && !linkLags:
		next(func(n *plainState) {
			if n.holding = true; s.epoch > 0 {
				n.link.beginWait(plainDriver)
			}
		})
	}
}

func plainSpaces() map[string]*plainModel {
	all := plainRules{everyLinkRule, true, true, true, true, true, true}
	return map[string]*plainModel{
		"on":          {all, nearOn, nearOn, false},
		"turned on":   {all, nearOff, nearOn, false},
		"turned off":  {all, nearOn, nearOff, false},
		"handed over": {all, nearOn, nearOn, true},
	}
}

func TestSearchOfNearPrefixes(t *testing.T) {
	for name, m := range plainSpaces() {
		found, states := m.search()
		if found != "" {
			t.Errorf("%s: %s", name, found)
		}
		t.Logf("%s: %d states", name, states)
	}
}

func TestSearchNeedsEachRuleOfNearPrefixes(t *testing.T) {
	for name, off := range map[string]struct {
		where []string
		rule  func(r *plainRules) *bool
	}{
		"wait":                       {[]string{"on", "handed over"}, func(r *plainRules) *bool { return &r.waits }},
		"lease":                      {[]string{"on"}, func(r *plainRules) *bool { return &r.expires }},
		"flush at a lost connection": {[]string{"on"}, func(r *plainRules) *bool { return &r.flushes }},
		"lease from the send":        {[]string{"on"}, func(r *plainRules) *bool { return &r.fromSend }},
		"hold":                       {[]string{"turned off"}, func(r *plainRules) *bool { return &r.hold }},

		"two steps":   {[]string{"turned on", "turned off"}, func(r *plainRules) *bool { return &r.twoSteps }},
		"callers":     {[]string{"turned on", "turned off"}, func(r *plainRules) *bool { return &r.callers }},
		"marker":      {[]string{"turned on", "turned off"}, func(r *plainRules) *bool { return &r.marker }},
		"link's name": {[]string{"turned off", "handed over"}, func(r *plainRules) *bool { return &r.linkCalls }},
	} {
		for _, where := range off.where {
			t.Run(name+", "+where, func(t *testing.T) {
				m := plainSpaces()[where]
				*off.rule(&m.plainRules) = false
				found, states := m.search()
				if found == "" {
					t.Error("no stale read was found")
				}
				t.Logf("after %d states: %s", states, found)
			})
		}
	}
}
