package servers

import (
	"strings"
	"testing"
	"time"

	"ringside/internal/rig"
)

// These tests guard P9: by default, ringside empties only a server that persists nothing.

// stock are the arguments that give a server the persistence of Redis's own defaults.
var stock = []string{"--save", "3600 1 300 100 60 10000"}

func TestAJoiningServerIsKeptUnlessItPersistsNothing(t *testing.T) {
	r := newFixture(t)
	c := r.start(planOf(r.newServer(stock...), r.newServer(without("CONFIG")...), r.newServer()), 1)
	c.first().MustRun("cache", "add", "c4", r.newServer(stock...).addr)
	c.awaitState("c4", "active")
	c.first().wantModes(map[string]string{"c1": autoKeep, "c2": autoKeep, "c3": autoDisposable, "c4": autoKeep})
}

func TestASilentStockServerLosesNothing(t *testing.T) {
	rig.Soak(t)
	r := newFixture(t)
	silent := r.newServer(stock...)
	c := r.start(atDefaults(planOf(silent, r.newServer(stock...), r.newServer(stock...))), 3)
	app := c.startApplication(silent)

	rig.Must(r, silent.Pause())
	over := time.After(beyondSilence)
	c.awaitState("c1", "down")
	<-over
	rig.Must(r, silent.Resume())
	app.check()
}

func TestAJoinedServerKeepsItsModeAndDoctorNamesIt(t *testing.T) {
	rig.Soak(t)
	r := newFixture(t)
	servers := r.newServers(3)
	c := r.start(planOf(servers...), 1)
	s := c.first()
	servers[0].do("CONFIG", "SET", "save", "3600 1")
	s.change("drain", "c1")
	s.change("weight", "c1", "1")
	s.wantModes(map[string]string{"c1": autoDisposable, "c2": autoDisposable, "c3": autoDisposable})

	const finding = "saves snapshots"
	report := func() string {
		got := rig.Command{}.Begin(r, s.Binary, "doctor", "-c", s.ConfigFile)()
		return strings.Join(strings.Fields(got.Stdout+got.Stderr), " ")
	}
	if got := report(); strings.Count(got, finding) != 1 || !strings.Contains(got, "cache set c1 --plain-keys keep") {
		r.Fatalf("doctor does not name c1 alone: %s", got)
	}
	s.change("set", "c1", "--plain-keys", "keep")
	if got := report(); strings.Contains(got, finding) {
		r.Fatalf("the cure does not end the warning: %s", got)
	}
}
