package unique

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"
)

// script is a Caller that gives each round trip the next of some answers, by shard. A shard without one finds nothing.
type script struct {
	answers []map[string]string
	rounds  []string // the calls of each round trip
	slept   time.Duration
}

func (s *script) Call(calls []Call) (answers [][]byte, _ error) {
	var next map[string]string
	if len(s.rounds) < len(s.answers) {
		next = s.answers[len(s.rounds)]
	}
	var round []string
	for _, c := range calls {
		var r request
		if err := json.Unmarshal(c.Request, &r); err != nil {
			return nil, err
		}
		round, answers = append(round, r.Op+" "+c.Shard), append(answers, []byte("{"+next[c.Shard]+"}"))
	}
	s.rounds = append(s.rounds, strings.Join(round, ", "))
	return answers, nil
}

func (s *script) Sleep(d time.Duration) error {
	s.slept += d
	return nil
}

func TestCheckProbesAllShardsInOneRoundTripAndYieldsOnlyToEarlierOnes(t *testing.T) {
	type answers = []map[string]string
	const rows, blocked = `"batches": [{"rows": [["x"]]}]`, `"blocked": true`
	for name, c := range map[string]struct {
		taken    string // on s2
		answers  answers
		patience time.Duration
		rounds   string
		result   string
	}{
		"no rows":     {taken: ``},
		"no conflict": {taken: rows, rounds: "probe s1, probe s3, probe s4"},
		"more rows": {
			taken: rows + `, "more": true`, answers: answers{nil, {"s2": rows}},
			rounds: "probe s1, probe s3, probe s4; take s2; probe s1, probe s3, probe s4",
		},
		"the violation of the first row comes before all else": {
			taken: rows, rounds: "probe s1, probe s3, probe s4", result: `*unique.Violation`,
			answers: answers{{"s1": blocked, "s3": `"violation": {"row": 1}`, "s4": `"violation": {"constraint": "first"}`}},
		},
		"a later writer is waited for": {
			taken: rows, answers: answers{{"s3": blocked}, {"s3": blocked}},
			rounds: "probe s1, probe s3, probe s4; probe s3; probe s3",
		},
		"an earlier one is not": {
			taken: rows, answers: answers{{"s1": blocked}}, rounds: "probe s1, probe s3, probe s4", result: "*unique.Yield",
		},
		"but for the writer's patience": {
			taken: rows, answers: answers{{"s1": blocked}, {"s1": blocked}, {"s1": blocked}}, patience: 2 * firstPause,
			rounds: "probe s1, probe s3, probe s4; probe s1; probe s1", result: "*unique.Yield",
		},
		"a shard has given rows away": {
			taken: rows, answers: answers{{"s4": `"moved": "gone"`}}, rounds: "probe s1, probe s3, probe s4",
			result: "*unique.MovedError",
		},
		"the key is new to the shard": {
			taken: `"unregistered": true`, answers: answers{nil, {"s2": rows}},
			rounds: "register s2; take s2; probe s1, probe s3, probe s4",
		},
	} {
		caller := &script{answers: c.answers}
		check := Check{Scope: &Scope{cluster: New(nil), Shards: []string{"s1", "s2", "s3", "s4"}}, Caller: caller, Patience: c.patience}
		var result string
		err := check.Run([]Call{check.Take("s2")}, [][]byte{[]byte("{" + c.taken + "}")})
		if err != nil {
			result = fmt.Sprintf("%T", err)
		}
		if rounds := strings.Join(caller.rounds, "; "); rounds != c.rounds || result != c.result {
			t.Errorf("%s: got %q and %v, want %q and %s", name, rounds, err, c.rounds, c.result)
		}
		if v, ok := errors.AsType[*Violation](err); ok && v.Constraint != "first" {
			t.Errorf("%s: got the violation of row %d", name, v.Row)
		}
	}
}

func TestProposedRowsGoWhereTheirConflictIs(t *testing.T) {
	owner := func(key []byte) string { return string(key[:1]) }
	for name, c := range map[string]struct {
		hits  []hit
		pairs [][2]int
		want  string // empty: it must wait for a move
	}{
		"nothing":                          {want: "a1 b1 c1"},
		"a stored row":                     {hits: []hit{{1, "c9", true, "c"}}, want: "a1 c9 c1"},
		"an earlier proposed row":          {pairs: [][2]int{{0, 2}}, want: "a1 b1 a1"},
		"one that is not inserted":         {hits: []hit{{0, "b9", true, "b"}}, pairs: [][2]int{{0, 2}}, want: "b9 b1 c1"},
		"a chain":                          {pairs: [][2]int{{1, 2}, {0, 1}}, want: "a1 a1 c1"},
		"a copy elsewhere":                 {hits: []hit{{0, "c9", false, "b"}}, want: "a1 b1 c1"},
		"a copy on the row's shard":        {hits: []hit{{0, "c9", false, "a"}}},
		"such a copy, and the row it's of": {hits: []hit{{0, "c9", false, "a"}, {0, "c9", true, "c"}}, want: "c9 b1 c1"},
	} {
		keys, err := direct([][]byte{[]byte("a1"), []byte("b1"), []byte("c1")}, c.hits, c.pairs, owner)
		var got []string
		for _, key := range keys {
			got = append(got, string(key))
		}
		if strings.Join(got, " ") != c.want || (err != nil) != (c.want == "") {
			t.Errorf("%s: got %v and %v, want %q", name, got, err, c.want)
		}
	}
}
