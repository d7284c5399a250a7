package tables

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"ringside/internal/enrolment"
	"ringside/internal/rig"
	"ringside/shard/origin"
	"ringside/sidecar/topology"
)

func clusterWith(t *testing.T, results enrolment.Results) *topology.Topology {
	t.Helper()
	first, err := topology.Found("id", nil, []topology.Shard{{Name: "s1", DSN: "d", Weight: 1}}, false)
	rig.Must(t, err)
	first, err = amend(first, func(r *enrolment.Results) { *r = results })
	rig.Must(t, err)
	return first
}

// surveyOfTables puts the relations into the schema s. They are ordinary tables unless they have a Kind.
func surveyOfTables(all ...origin.RelationFacts) CacheSurvey {
	s := CacheSurvey{home: "s1"}
	for _, f := range all {
		f.Schema = "s"
		if f.Kind == "" {
			f.Kind = "r"
		}
		s.add("s1", origin.Relations{All: []origin.RelationFacts{f}})
	}
	return s
}

func TestRecordsFollowASurvey(t *testing.T) {
	type records = []enrolment.Table
	type facts = origin.RelationFacts
	on, leaving := records{{Name: "s.t", State: enrolment.On}}, records{{Name: "s.t", State: enrolment.Leaving}}
	paused := records{{Name: "s.t", State: enrolment.Paused, Pauses: 2, PausedUntil: 9}}
	near := records{{Name: "s.t", State: enrolment.On, Near: time.Millisecond, NearWrites: time.Millisecond}}
	for name, test := range map[string]struct {
		before records
		found  facts
		want   records
	}{
		"new":              {nil, facts{Table: "t"}, on},
		"excluded":         {nil, facts{Table: "out"}, nil},
		"of an extension":  {nil, facts{Table: "t", Extension: "e"}, nil},
		"of another role":  {nil, facts{Table: "t", Grant: "grant"}, nil},
		"temporary":        {nil, facts{Table: "t", Temporary: true}, nil},
		"paused":           {paused, facts{Table: "t"}, paused},
		"near":             {near, facts{Table: "t"}, near},
		"created again":    {leaving, facts{Table: "t"}, on},
		"dropped":          {on, facts{Table: "out"}, leaving},
		"renamed":          {on, facts{Table: "u"}, records{leaving[0], {Name: "s.u", State: enrolment.On}}},
		"now a view":       {on, facts{Table: "t", Kind: "v"}, leaving},
		"now a partition":  {on, facts{Table: "t", Root: "s.r"}, leaving},
		"now row security": {on, facts{Table: "t", RowSecurity: true}, leaving},
		"a right is lost":  {on, facts{Table: "t", Grant: "grant"}, on},
	} {
		before := clusterWith(t, enrolment.Results{Tables: test.before, Follows: true, Excluded: []string{"s.out"}})
		next, err := followSurvey(before, surveyOfTables(test.found))
		rig.Must(t, err)
		inOneEpoch := next.Epoch == before.Epoch+1 && next.Results().Since == next.Epoch
		switch got := next.Results().Tables; {
		case !slices.Equal(got, test.want):
			t.Errorf("%s: got %+v, want %+v", name, got, test.want)
		case slices.Equal(got, test.before) && next != before, next != before && !inOneEpoch:
			t.Errorf("%s: epoch %d follows %d, with changes since %d", name, next.Epoch, before.Epoch, next.Results().Since)
		}
	}
	following := clusterWith(t, enrolment.Results{Tables: on, Follows: true})
	if next, err := followSurvey(following, CacheSurvey{Err: errors.New("down")}); err == nil || next != following {
		t.Error("a silent shard is taken for one without tables")
	}
}

func TestExclusionsLastUntilATableIsCachedAgain(t *testing.T) {
	both, err := Uncache(clusterWith(t, enrolment.Results{Follows: true}), []string{"s.b", "s.a"})
	rig.Must(t, err)
	one, err := topology.CacheTables(both, 0, "s.a")
	rig.Must(t, err)
	ended, err := UncacheAll(one)
	rig.Must(t, err)
	afterwards, err := Uncache(ended, []string{"s.c"})
	rig.Must(t, err)
	for want, got := range map[string]*topology.Topology{"s.a s.b": both, "s.b": one, "": afterwards} {
		if excluded := strings.Join(got.Results().Excluded, " "); excluded != want {
			t.Errorf("excluded are %q, want %q", excluded, want)
		}
	}
	if next, _ := followSurvey(ended, surveyOfTables(origin.RelationFacts{Table: "t"})); next != ended {
		t.Error("a table is enrolled after UncacheAll")
	}
}

func TestFollowingNeedsFormat4(t *testing.T) {
	content := clusterWith(t, enrolment.Results{}).Content()
	content.Format = topology.Format3
	old, err := topology.New(content)
	rig.Must(t, err)
	if _, err := StartFollowing(old, nil); err == nil || !strings.Contains(err.Error(), "cluster upgrade") {
		t.Errorf("got %v, want a refusal with the cure", err)
	}
}
