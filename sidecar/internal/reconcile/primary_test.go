package reconcile

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"ringside/internal/sentinel"
	"ringside/internal/wait"
	"ringside/sidecar/handover"
	"ringside/sidecar/topology"
)

// atA returns a topology whose only server is at the address a.
func atA(t *testing.T, format int, record topology.SentinelRecord) (*topology.Topology, *topology.Cache) {
	t.Helper()
	server := topology.Cache{Name: "c1", Addr: "a", Weight: 1, RunID: "run-a", Gen: 1, Sentinel: record}
	top, err := topology.FoundAs(topology.Identity{Format: format, ID: "id"}, []topology.Cache{server}, nil, nil, false)
	if err != nil {
		t.Fatal(err)
	}
	return top, &top.Caches[0]
}

// answersOf reads answers such as "a4 b5 -": an address and a config-epoch, or none. A is another address of a.
func answersOf(text string) (answers []sentinel.Answer) {
	for word := range strings.FieldsSeq(text) {
		a := sentinel.Answer{Err: errors.New("down")}
		if epoch, err := strconv.ParseUint(word[1:], 10, 64); err == nil {
			a = sentinel.Answer{Addr: word[:1], RunID: "run-" + strings.ToLower(word[:1]), Epoch: epoch}
		}
		answers = append(answers, a)
	}
	return answers
}

func TestWhatFollowsFromTheSentinels(t *testing.T) {
	four := topology.SentinelRecord{Master: "m", Epoch: 4}
	for name, c := range map[string]struct {
		format        int
		recorded      topology.SentinelRecord
		answers, want string
	}{
		"all is well":                    {3, four, "a4 a4 a4", ""},
		"all are down":                   {3, four, "- - -", ""},
		"the leader tells first":         {3, four, "b5 a4 a4", "b5 later"},
		"all have heard":                 {3, four, "b5 b5 b5", "b5 later majority"},
		"only the leader answers":        {3, four, "b5 - -", "b5 later"},
		"one lags":                       {3, four, "a4 a4 b3", ""},
		"only one that lags answers":     {3, four, "- - b3", ""},
		"an equal epoch is not later":    {3, four, "- - b4", ""},
		"most lag, or were rebuilt":      {3, four, "a4 b3 b3", "b3 majority"},
		"half is no majority":            {3, four, "a4 a4 b1 b1", ""},
		"two failovers":                  {3, four, "b5 c6 b5", "c6 later; b5 later majority"},
		"rebuilt, and nothing has moved": {3, four, "a0 a0 a0", ""},
		"a failover and a failback":      {3, four, "a6 b5 -", "record 6"},
		"another address of the process": {3, four, "A5 A5 A5", "record 5"},
		"newly configured":               {3, topology.SentinelRecord{}, "a0 a0 a0", "record 0"},
		"configured after a failover":    {3, topology.SentinelRecord{}, "b1 b1 -", "b1 majority"},
		"another name is recorded":       {3, topology.SentinelRecord{Master: "n"}, "a4 b5 a4", ""},
		"format 2 records nothing":       {2, four, "a4 b5 a4", ""},
		"format 2 needs a majority":      {2, four, "b5 b5 a4", "b5 majority"},
	} {
		top, server := atA(t, c.format, c.recorded)
		v := judgeAnswers(top, server, Status{Usable: true, RunID: "run-a"}, "m", answersOf(c.answers))
		var got []string
		for _, p := range v.proposals {
			signs := map[bool]string{true: " later"}[p.later] + map[bool]string{true: " majority"}[p.majority]
			got = append(got, fmt.Sprint(p.addr, p.record.Epoch, signs))
		}
		if v.record.Master != "" {
			got = append(got, fmt.Sprint("record ", v.record.Epoch))
		}
		if text := strings.Join(got, "; "); text != c.want {
			t.Errorf("%s: got %q, want %q", name, text, c.want)
		}
	}
}

func TestAServerThatWasNeverMetTakesOnlyTheLatestAnswer(t *testing.T) {
	top, _ := atA(t, topology.Format3, topology.SentinelRecord{})
	for answers, want := range map[string]int{"b0 - -": 1, "a5 b4 -": 0, "b4 c5 -": 1} {
		v := judgeAnswers(top, &topology.Cache{Addr: "a"}, Status{}, "m", answersOf(answers))
		if len(v.proposals) != want || want > 0 && v.proposals[0].addr != v.dissent[0].Addr {
			t.Errorf("%s: %+v", answers, v.proposals)
		}
	}
}

func TestWhichProposalsAreTaken(t *testing.T) {
	type found = handover.Prospect
	record := topology.SentinelRecord{Master: "m"}
	file, later, majority := proposal{}, proposal{record: record, later: true}, proposal{record: record, majority: true}
	both := proposal{record: record, later: true, majority: true}
	successor, earlier := found{Lineage: handover.Successor}, found{Lineage: handover.Earlier}
	same, replaced := found{Lineage: handover.SameProcess}, found{Lineage: handover.Earlier, NeedsClaim: true}
	for name, c := range map[string]struct {
		proposal proposal
		found    found
		demoted  bool
		want     error
	}{
		"the first news of a failover":            {proposal: later, found: successor},
		"rebuilt Sentinels, or format 2":          {proposal: majority, found: successor},
		"two quick failovers":                     {proposal: both, found: earlier},
		"two quick failovers in format 2":         {proposal: majority, found: earlier, demoted: true},
		"a new primary without data":              {proposal: both},
		"a Sentinel from before a rebuild":        {proposal: later, found: earlier, want: errFewAgree},
		"most lag before the admission":           {proposal: majority, found: same, want: errNotLatest},
		"most lag after the admission":            {proposal: majority, found: replaced, want: errUnproven},
		"most lag, and the former has restarted":  {proposal: majority, found: earlier, want: errNotLatest},
		"the Sentinels of another server":         {proposal: both, found: found{NeedsClaim: true}, want: errUnproven},
		"the first address of a server":           {proposal: proposal{record: record, first: true}},
		"the file names a promoted replica":       {proposal: file, found: successor},
		"the file names the same process":         {proposal: file, found: same},
		"the file names the restarted former one": {proposal: file, found: earlier, demoted: true, want: errUnproven},
		"the file names an empty server":          {proposal: file, want: errUnproven},
	} {
		if got := c.proposal.obstacle(Status{replica: c.demoted}, c.found); got != c.want {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}

func TestAnAddressInTheFileCountsOnlyWhenItIsNew(t *testing.T) {
	top, server := atA(t, topology.Format3, topology.SentinelRecord{})
	up, down := Status{Usable: true, RunID: "run-a"}, Status{against: true, RunID: "run-a"}
	type step struct {
		after           time.Duration
		addr            string
		status          Status
		propose, unused bool
	}
	for name, steps := range map[string][]step{
		"unchanged":        {{0, "a", down, false, false}},
		"not listed":       {{0, "", down, false, false}},
		"while it is down": {{0, "a", up, false, false}, {time.Hour, "b", down, true, false}, {time.Hour, "b", down, true, false}},
		"just before":      {{0, "b", up, false, false}, {time.Second, "b", down, true, false}},
		"only slow":        {{0, "b", Status{against: true, alive: true}, false, false}},
		"an outdated file": {{0, "b", up, false, false}, {fileGrace, "b", up, false, true}, {time.Hour, "b", down, false, false}},
		"changed again":    {{0, "b", up, false, false}, {fileGrace, "b", up, false, true}, {0, "c", down, true, false}},
	} {
		var offer fileOffer
		now := time.Now()
		for i, s := range steps {
			now = now.Add(s.after)
			if propose, unused := offer.update(s.addr, top, server, s.status, now); propose != s.propose || unused != s.unused {
				t.Errorf("%s, step %d: propose %v, unused %v", name, i, propose, unused)
			}
		}
	}
}

func TestAFleetLooksForFailoversAtABoundedRate(t *testing.T) {
	var perSecond float64
	for rank := range 1000 {
		perSecond += 1 / lookInterval(rank).Seconds()
	}
	if lookInterval(wait.Pollers-1) != time.Second || perSecond > 10 {
		t.Errorf("the last poller looks every %v, and 1,000 sidecars %.1f times a second", lookInterval(wait.Pollers-1), perSecond)
	}
}

// Guards that Sentinels cause a refusal of plain keys by a failover, and not by lagging or being wrong.
func TestWhenSentinelsDeposeAPrimary(t *testing.T) {
	top, err := topology.Bootstrap([]topology.Cache{{Name: "c1", Addr: "a:1", Weight: 1, RunID: "r1", Gen: 1}}, nil)
	if err != nil {
		t.Fatal(err)
	}
	known := topology.SentinelRecord{Master: "m", Epoch: 2}
	present := sentinel.Answer{Addr: "a:1", Epoch: 2}
	later, earlier := sentinel.Answer{Addr: "b:1", Epoch: 3}, sentinel.Answer{Addr: "b:1", Epoch: 1}
	for name, test := range map[string]struct {
		answers             []sentinel.Answer
		known               topology.SentinelRecord
		deposes, reinstates bool
	}{
		"all name it":            {[]sentinel.Answer{present, present, present}, known, false, true},
		"most name a successor":  {[]sentinel.Answer{later, later, present}, known, true, false},
		"one of three does":      {[]sentinel.Answer{later, {}, {}}, known, false, false},
		"most lag":               {[]sentinel.Answer{earlier, earlier, present}, known, false, false},
		"they watch another one": {[]sentinel.Answer{later, later, later}, topology.SentinelRecord{}, false, false},
		"all are silent":         {make([]sentinel.Answer, 3), known, false, false},
	} {
		v := judgeAnswers(top, &top.Caches[0], Status{}, "m", test.answers)
		if v.deposes(test.known) != test.deposes || v.reinstates() != test.reinstates {
			t.Errorf("%s: deposes %v, reinstates %v", name, v.deposes(test.known), v.reinstates())
		}
	}
}
