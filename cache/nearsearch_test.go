//go:build !race

package cache

import (
	"fmt"
	"strings"
	"testing"

	"ringside/internal/rig"
)

// The near cache of rows, in the model of ringchange_test.go. Sidecar 0 has the link of nearlink_test.go.
//
// Guards P3: no read from memory that begins after a write was acknowledged returns an older version. Until the
// acknowledgement it may be older than another read, so only the other reads are checked against each other.

// nearRules are the rules that can be left out, beside those in rules.
type nearRules struct {
	linkRules
	byView      bool // a copy is served only if the sidecar's present view lets it read that entry
	waits       bool // a writer waits one lease before it acknowledges
	afterClean  bool // counted from its deletions, not from its poison
	afterGuard  bool // and from those of its guard
	guardsWaits bool // it also waits if only the view that its guard reads says so
	twoSteps    bool // the wait is raised an epoch before the lease, and lowered an epoch after it
}

// nearSetting is what a topology says of a keyspace or a prefix.
type nearSetting struct{ lease, wait bool }

var (
	nearOn  = nearSetting{lease: true, wait: true}
	nearOff = nearSetting{}
)

// settingsBetween returns the settings of the three epochs of a change.
func settingsBetween(from, to nearSetting, twoSteps bool) [3]nearSetting {
	if twoSteps && from != to {
		return [3]nearSetting{from, {wait: true}, to}
	}
	return [3]nearSetting{from, to, to}
}

type nearModel struct {
	nearRules
	server   uint8 // of the link
	from, to nearSetting
	start    nearLink
	prompt   bool // the link takes promptSteps
}

// setting is that of a view. Where it changes, the phases stand for its epochs.
func (m *nearModel) setting(view uint8) nearSetting {
	epoch := [phases]int{phasePreparing: 1, phaseCarrying: 1, phaseActive: 2, phaseAfter: 2}[view]
	return settingsBetween(m.from, m.to, m.twoSteps)[epoch]
}

// followNear adds the steps of the link and the reads from memory. It returns next, extended by the server's pushes.
func (m *model) followNear(s modelState, next func(modelState), stale func(string)) func(modelState) {
	near := m.near
	at, cached := m.reads(s.view[0])
	uses := (cached && at == near.server && !s.lost[0] || !near.byView) && near.setting(s.view[0]).lease
	if uses && near.stale(s.link, s.acked) {
		stale(fmt.Sprintf("a near read is older than version %d, which was acknowledged before: %+v", s.acked, s))
	}
	linked := func(l nearLink) {
		n := s
		n.link = l
		next(n)
	}
	if near.prompt {
		near.promptSteps(s.link, s.entry[near.server], uses, linked)
	} else {
		near.steps(s.link, s.entry[near.server], uses, true, linked)
	}
	return func(n modelState) {
		if n.entry[near.server] != s.entry[near.server] {
			n.link.changed()
		}
		next(n)
	}
}

// poisoned is called when writer k has poisoned an entry. Like the next two methods it does nothing on nil.
func (m *nearModel) poisoned(s *modelState, k int) {
	if m != nil && !m.afterClean {
		s.link.beginWait(k)
	}
}

// deleted is called when writer k has cleaned an entry, in its guard or before.
func (m *nearModel) deleted(s *modelState, k int, guarding bool) {
	if m != nil && m.afterClean && (m.afterGuard || !guarding) {
		s.link.beginWait(k)
	}
}

// acknowledges is called when writer k, which has committed by a view in a phase, is about to acknowledge.
func (m *nearModel) acknowledges(s *modelState, k int, view, committedIn uint8) {
	if m == nil || !m.waits {
		return
	}
	guarded := s.phase > committedIn+1
	if m.setting(view).wait || guarded && m.guardsWaits && m.setting(s.phase).wait {
		s.link.endWait(k)
	}
}

func nearSpaces(t *testing.T) map[string]func() *model {
	space := func(down bool, changes ...func(m *model)) func() *model {
		return func() *model {
			m := newModel(t, down)
			m.near = &nearModel{nearRules: nearRules{everyLinkRule, true, true, true, true, true, true}}
			m.near.from, m.near.to, m.near.prompt = nearOn, nearOn, true
			m.writers, m.readers, m.losses, m.inTurn = 1, 1, 1, true
			m.writeBy, m.firstBy, m.restBy = []uint8{1}, []uint8{1}, []uint8{1}
			for _, change := range changes {
				change(m)
			}
			return m
		}
	}
	atRest := func(m *model) { m.atRest, m.near.prompt = true, false }
	twoReaders := func(m *model) { m.readers, m.inTurn = 2, false }
	losesTouch := func(m *model) { m.loseTouch = true }
	carried := func(m *model) { m.carrier = true }
	onY := func(m *model) { m.near.server = y }
	bySQL := func(m *model) {
		m.writers, m.sql = 0, &sqlRules{lateView: true, waitsFrozen: true, everyRow: true}
	}
	turned := func(from, to nearSetting) func(m *model) {
		return func(m *model) {
			m.near.from, m.near.to, m.loseTouch = from, to, true
			for phase := range m.copies {
				m.copies[phase] = m.copies[phaseBefore]
			}
		}
	}
	leftOver := func(m *model) { m.near.start = nearLink{copy: 1, tracked: true} }
	return map[string]func() *model{
		"at rest":              space(false, atRest, twoReaders, func(m *model) { m.refreshes = true }),
		"two writers":          space(false, atRest, func(m *model) { m.writers = 2 }),
		"former owner":         space(false, carried, losesTouch),
		"new owner":            space(false, carried, losesTouch, onY),
		"down, former owner":   space(true, losesTouch),
		"down, new owner":      space(true, losesTouch, onY),
		"by SQL, former owner": space(false, bySQL, carried),
		"by SQL, new owner":    space(false, bySQL, carried, onY),
		"turned on":            space(false, turned(nearOff, nearOn)),
		"turned on again":      space(false, turned(nearOff, nearOn), leftOver),
		"turned on, by SQL":    space(false, turned(nearOff, nearOn), bySQL),
		"turned off":           space(false, turned(nearOn, nearOff)),
	}
}

func TestSearchOfTheNearCache(t *testing.T) {
	rig.Slow(t)
	for name, space := range nearSpaces(t) {
		t.Run(name, func(t *testing.T) {
			rig.SoakIf(t, name != "at rest" && !strings.HasPrefix(name, "down") && !strings.HasPrefix(name, "turned"))
			t.Parallel()
			found, states := space().search()
			if found != "" {
				t.Error(found)
			}
			t.Logf("%d states", states)
		})
	}
}

func TestSearchNeedsEachRuleOfTheNearCache(t *testing.T) {
	rig.Slow(t)
	for name, off := range map[string]struct {
		where string
		rule  func(r *nearRules) *bool
	}{
		"wait":                       {"at rest", func(r *nearRules) *bool { return &r.waits }},
		"wait of a SQL commit":       {"by SQL, former owner", func(r *nearRules) *bool { return &r.waits }},
		"lease":                      {"at rest", func(r *nearRules) *bool { return &r.expires }},
		"flush at a lost connection": {"at rest", func(r *nearRules) *bool { return &r.flushes }},
		"drop at a push":             {"at rest", func(r *nearRules) *bool { return &r.drops }},
		"lease from the send":        {"at rest", func(r *nearRules) *bool { return &r.fromSend }},
		"wait from the deletion":     {"at rest", func(r *nearRules) *bool { return &r.afterClean }},
		"wait from the guard":        {"new owner", func(r *nearRules) *bool { return &r.afterGuard }},
		"present view":               {"former owner", func(r *nearRules) *bool { return &r.byView }},
		"wait by the guard's view":   {"turned on", func(r *nearRules) *bool { return &r.guardsWaits }},
		"two steps to turn it on":    {"turned on", func(r *nearRules) *bool { return &r.twoSteps }},
		"two steps to turn it off":   {"turned off", func(r *nearRules) *bool { return &r.twoSteps }},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m := nearSpaces(t)[off.where]()
			*off.rule(&m.near.nearRules) = false
			found, states := m.search()
			if found == "" {
				t.Error("no stale read was found")
			}
			t.Logf("after %d states: %s", states, found)
		})
	}
}
