package databases

import (
	"errors"
	"strings"
	"testing"

	"ringside/internal/each"
	"ringside/internal/finding"
	"ringside/sidecar/topology"
)

// changer fails the test if a change is refused.
func changer(t *testing.T) func(*topology.Topology, error) *topology.Topology {
	return func(next *topology.Topology, err error) *topology.Topology {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return next
	}
}

// onPaper is a cluster of c1, which keeps its plain keys, c2 and c3.
func onPaper(t *testing.T, databases ...topology.Database) *topology.Topology {
	return changer(t)(topology.FoundWith("id", []topology.Cache{
		{Name: "c1", Addr: "h1:1", Weight: 1, RunID: "r1", Gen: 1, PlainKeys: topology.Keep},
		{Name: "c2", Addr: "h2:1", Weight: 1, RunID: "r2", Gen: 1},
		{Name: "c3", Addr: "h3:1", Weight: 1, RunID: "r3", Gen: 1},
	}, nil, databases, false))
}

// surveyOf makes a survey of one letter for each of c1, c2 and so on:
//
//	.  has no keys
//	k  has keys in database 1
//	e  evicts all keys
//	1  has only database 0
//	?  does not answer
func surveyOf(letters string) Survey {
	survey := Survey{}
	for i, letter := range letters {
		s := Server{Offer: topology.Offer{Databases: topology.Databases}}
		switch letter {
		case 'k':
			s.Keys[1] = 5
		case 'e':
			s.EvictsAll = true
		case '1':
			s.Databases = 1
		case '?':
			s = Server{Err: errors.New("no answer")}
		}
		survey["c"+string(rune('1'+i))] = s
	}
	return survey
}

func TestChoose(t *testing.T) {
	must, fresh := changer(t), onPaper(t)
	added := must(topology.AddCache(fresh, topology.Cache{Name: "c4", Addr: "h4:1"}))
	wanted := onPaper(t, topology.Database{Number: 1, Listed: true, Wanted: "c3"})
	givenUp := must(topology.LoseCache(onPaper(t, topology.Database{Number: 1, Server: "c3"}), "c3"))
	for _, test := range []struct {
		top            *topology.Topology
		survey, target string
		want           string // a server, or how it fails and words of the error
	}{
		{fresh, "...", "", "c1"},
		{fresh, "e1.", "", "c3"},
		{fresh, "1e1", "", "c2"},
		{fresh, ".k.", "", "c2"},
		{fresh, ".kk", "", "refused: ringside database move 1 --to SERVER"},
		{fresh, "111", "", "refused: no active cache server has a database 1"},
		{fresh, "..?", "", "retry: c3, which may have its keys"},
		{fresh, ".k?", "", "retry: c3, which may have its keys"},
		{added, "...?", "", "c1"},
		{fresh, "...", "c3", "c3"},
		{fresh, ".k.", "c3", "c2"},
		{fresh, ".kk", "c3", "c3"},
		{fresh, ".kk", "c1", "refused: several cache servers (c2, c3)"},
		{fresh, "..?", "c2", "c2"},
		{fresh, "..?", "c3", "retry: c3 cannot be asked"},
		{fresh, "..1", "c3", "refused: refuses SELECT 1"},
		{wanted, "...", "", "c3"},
		{wanted, "?..", "", "retry: c1, which may have its keys"},
		{wanted, ".k.", "", "c2"},
		{wanted, ".kk", "", "c3"},
		{wanted, "...", "c2", "c2"},
		{givenUp, ".k", "", "refused: the only copy"},
		{givenUp, "..", "", "c1"},
		{givenUp, ".k", "", "refused: may be outdated or only a part"},
		{givenUp, ".k", "c2", "c2"},
		{givenUp, ".k", "c1", "c1"},
	} {
		got, err := surveyOf(test.survey).Choose(test.top, 1, test.target)
		if _, refused := errors.AsType[*topology.Refusal](err); refused {
			got = "refused"
		} else if err != nil {
			got = "retry"
		}
		want, words, _ := strings.Cut(test.want, ": ")
		if got != want || err != nil && !strings.Contains(err.Error(), words) {
			t.Errorf("%s for %q: %s, %v; want %s", test.survey, test.target, got, err, test.want)
		}
	}
}

func TestReportAndProblems(t *testing.T) {
	must, whole := changer(t), onPaper(t, topology.Database{Number: 1, Server: "c2"})
	moving := must(whole.MoveDatabase(1, "c3"))
	draining := must(topology.DrainCache(whole, "c2"))
	draining = must(topology.LoseCache(draining, "c1"))
	cancelled := []topology.Outcome{{Handover: draining.Handovers[0], Cancelled: true}}
	draining = must(topology.Conclude(draining, cancelled, true))
	for name, test := range map[string]struct {
		top          *topology.Topology
		survey       string
		n            int
		state        State
		server, from string
		problem      string
	}{
		"spread":        {whole, "e.e", 0, Spread, "", "", ""},
		"gathering":     {must(whole.MoveDatabase(0, "c1")), "...", 0, Moving, "c1", "", ""},
		"unused":        {onPaper(t), "kk.", 1, Unused, "", "", ""},
		"whole":         {whole, ".k.", 1, Whole, "c2", "", ""},
		"moving":        {moving, ".kk", 1, Moving, "c3", "c2", ""},
		"evicting":      {whole, ".e.", 1, Whole, "c2", "", "evicts any key"},
		"no database":   {whole, ".1.", 1, Whole, "c2", "", "refuses SELECT 1"},
		"keys beside":   {whole, ".kk", 1, Whole, "c2", "", "c3 has in its database 1: they may be the only copy"},
		"away":          {must(topology.MarkDown(whole, []string{"c2"})), ".?.", 1, Whole, "c2", "", "remove c2 --lose-keys"},
		"a drain ended": {draining, ".k.", 1, Whole, "c2", "", "drain c2` again"},
	} {
		survey := surveyOf(test.survey)
		r := survey.Report(test.top)[test.n]
		if r.State != test.state || r.Server != test.server || r.From != test.from ||
			len(r.Keys) != len(survey.WithKeys(test.n)) {
			t.Errorf("%s: %+v", name, r)
		}
		problems := strings.Join(each.Map(survey.Problems(test.top), finding.Finding.String), "\n")
		if (problems == "") != (test.problem == "") || !strings.Contains(problems, test.problem) ||
			strings.Contains(problems, "%!") {
			t.Errorf("%s: problems %q, want %q", name, problems, test.problem)
		}
	}
}

func TestASuccessorOfALostTopologyFollowsTheKeys(t *testing.T) {
	outdated := onPaper(t, topology.Database{Number: 1, Server: "c2"})
	for survey, want := range map[string]string{
		"...": "c2", ".k.": "c2", "..k": "c3", ".kk": "c2", "k.k": "c2", ".?k": "c2",
	} {
		next := changer(t)(topology.SucceedWith(outdated, topology.Marker{Epoch: 9}, surveyOf(survey).Elsewhere(outdated)))
		if got := serverOf(next, 1); got != want || next.DatabaseHandover(1) >= 0 {
			t.Errorf("%s: it is on %s, want %s; hand-over %d", survey, got, want, next.DatabaseHandover(1))
		}
	}
}

func TestAServerThatLoadsItsDataHasNotAnswered(t *testing.T) {
	if s, err := parseInfo("# Persistence\r\nloading:1\r\n# Keyspace\r\n"); !errors.Is(err, errLoading) {
		t.Errorf("%+v, %v", s, err)
	}
}
