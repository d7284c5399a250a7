package servers

import (
	"regexp"
	"testing"

	"ringside/internal/rig"
)

// These tests guard which mode counts for the plain keys of a server. absence_test.go has what the modes mean.

// wantModes fails unless `ringside nodes` shows these modes in its last column, and the same as JSON.
func (s *sidecar) wantModes(modes map[string]string) {
	s.r.Helper()
	table := s.MustRun("nodes")
	for _, n := range s.nodes().Caches {
		got, want := n.PlainKeys, modes[n.Name]
		if n.Mode != n.PlainKeys {
			got += " (" + n.Mode + ")"
		}
		line := regexp.MustCompile(`(?m)^` + n.Name + ` .*% +` + regexp.QuoteMeta(want) + `$`)
		if got != want || !line.MatchString(table) {
			s.r.Fatalf("%s shows %s as %s, want %s:\n%s", s.Name, n.Name, got, want, table)
		}
	}
}

const (
	autoKeep       = "keep (auto)"
	autoDisposable = "disposable (auto)"
)

func TestModesAtTheFirstStart(t *testing.T) {
	withAndWithoutRows(t, func(r *fixture, rows bool) {
		rig.SoakIf(r, rows)
		bare, durable, replicated, used := r.newServer(), r.newServer(withAOF...), r.newServer(), r.newServer()
		r.newServer().follow(replicated)
		used.fill()
		p := planOf(bare, durable, replicated, used, r.newServer(), r.newServer(withAOF...))
		p.Caches[4].Keys, p.Caches[5].Keys = plainKeys("keep"), plainKeys("disposable")
		c := r.newCluster("a", r.withRowsIf(rows, p))
		c.add().start()
		c.first().MustRun("cache", "adopt") // until then all servers keep their keys
		c.add().start()
		c.awaitWell()
		for _, s := range c.sidecars {
			s.wantModes(map[string]string{
				"c1": autoDisposable, "c2": autoKeep, "c3": autoKeep, "c4": autoKeep, "c5": "keep", "c6": "disposable",
			})
		}
	})
}

func TestAServersModeOverridesTheTopLevelOne(t *testing.T) {
	rig.Soak(t)
	r := newFixture(t)
	p := planOf(r.newServers(3)...)
	p.Config, p.Caches[1].Keys, p.Caches[2].Keys = "plain_keys: keep", plainKeys("disposable"), plainKeys("auto")
	s := r.start(p, 1).first()
	s.change("add", "c4", r.newServer().addr)
	s.change("add", "c5", r.newServer(withAOF...).addr, "--plain-keys", "auto")
	s.wantModes(map[string]string{"c1": "keep", "c2": "disposable", "c3": autoDisposable, "c4": "keep", "c5": autoKeep})
}

func TestTheOnlyServerKeepsItsKeys(t *testing.T) {
	rig.Soak(t)
	r := newFixture(t)
	only := r.newServer()
	s := r.start(withErrorReplies(planOf(only)), 1).first()
	s.wantModes(map[string]string{"c1": autoKeep})
	keys := sessions("v1").write(s.endpoint)
	only.do("SAVE")
	only.restart()
	keys.wantAfterOutage(s.endpoint)

	s.change("add", "c2", r.newServer().addr)
	s.wantModes(map[string]string{"c1": autoKeep, "c2": autoDisposable})
}

func TestAServerThatIsLeftAloneKeepsItsKeys(t *testing.T) {
	rig.Soak(t)
	r := newFixture(t)
	servers := r.newServers(2)
	s := r.start(withErrorReplies(planOf(servers...)), 1).first()
	keys := sessions("v1").write(s.endpoint)
	s.change("drain", "c2")
	s.change("remove", "c2")
	s.wantModes(map[string]string{"c1": autoKeep})
	servers[0].do("SAVE")
	servers[0].restart()
	keys.wantAfterOutage(s.endpoint)
}

func TestAutoTurnsToKeepAndNeverBack(t *testing.T) {
	rig.Soak(t)
	r := newFixture(t)
	servers, replica := r.newServers(3), r.newServer()
	c := r.start(planOf(servers...), 2)
	c.first().wantModes(map[string]string{"c1": autoDisposable, "c2": autoDisposable, "c3": autoDisposable})
	keys := sessions("v1").write(c.first().endpoint)

	servers[0].do("CONFIG", "SET", "appendonly", "yes")
	replica.follow(servers[1])
	c.awaitMode("c1", "keep")
	c.awaitMode("c2", "keep")

	// After the restarts neither a server nor a sidecar's memory has the reasons.
	rig.Must(r, replica.Kill())
	c.stop()
	servers[0].do("CONFIG", "SET", "appendonly", "no")
	for _, s := range servers[:2] {
		s.do("SAVE")
		s.restart()
	}
	c.startTogether()
	keys.wantAfterOutage(c.first().endpoint)
	for _, s := range c.sidecars {
		s.wantModes(map[string]string{"c1": autoKeep, "c2": autoKeep, "c3": autoDisposable})
	}
}

func TestCacheSetChangesWhatARestartMeans(t *testing.T) {
	rig.Soak(t)
	r := newFixture(t)
	servers := []*server{r.newServer(), r.newServer(withAOF...), r.newServer()}
	c := r.start(planOf(servers...), 2)
	s, other := c.sidecars[0], c.sidecars[1]
	keys := sessions("v1").write(s.endpoint)
	onC2 := keys.on(servers[1])
	s.wantRefused("c9", "set", "c9", "--plain-keys", "keep")
	s.change("set", "c1", "--plain-keys", "keep")
	s.change("set", "c2", "--plain-keys", "disposable")
	other.wantModes(map[string]string{"c1": "keep", "c2": "disposable", "c3": autoDisposable})

	for _, one := range servers[:2] {
		one.do("SAVE")
		one.restart()
	}
	keys.without(onC2).wantAfterOutage(other.endpoint)
	onC2.wantGoneAfterOutage(other.endpoint)
	r.awaitDeletion("c2", len(onC2.names))

	c.awaitWell()
	other.change("set", "c1", "--plain-keys", "auto")
	other.change("set", "c2", "--plain-keys", "auto")
	s.wantModes(map[string]string{"c1": autoDisposable, "c2": autoKeep, "c3": autoDisposable})
}
