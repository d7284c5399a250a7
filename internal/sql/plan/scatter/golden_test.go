package scatter

import (
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"ringside/internal/sql/bind"
)

var update = flag.Bool("update", false, "rewrite testdata, with the answers of a server")

const (
	plansFile   = "testdata/plans.txt"
	catalogFile = "testdata/catalog.json"
	answersFile = "testdata/answers.json"
)

func corpus() []string {
	return slices.Concat(streamedQueries, reducedQueries, gatheredQueries, writes, longLists(), stagedStatements)
}

// recording is what a server has said of the fixture, so that tests can plan without one.
type recording struct {
	schema  *bind.Schema
	answers map[string]recordedAnswer // by questionKey
}

type recordedAnswer struct {
	Definition string `json:",omitempty"`
	Type       uint32 `json:",omitempty"`
}

func questionKey(q Question) string { return q.Name + q.Select.String() }

func readFile(t testing.TB, name string) []byte {
	content, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	return content
}

func writeFile(t *testing.T, name, content string) {
	if err := os.WriteFile(name, []byte(content), 0o644); err != nil {
		t.Fatal(err)
	}
}

func readRecording(t testing.TB) recording {
	r := recording{schema: fixtureSchema(t, readFile(t, catalogFile))}
	if err := json.Unmarshal(readFile(t, answersFile), &r.answers); err != nil {
		t.Fatal(err)
	}
	return r
}

// answer gives the type 0, which no aggregate is combined for, if the recording lacks the question.
func (r recording) answer(q Question) Answer {
	a := r.answers[questionKey(q)]
	return Answer{Question: q, Definition: a.Definition, Type: a.Type}
}

func (r recording) plan(t testing.TB, sql string) *GenericPlan {
	t.Helper()
	plan, err := build(r.schema, scan(t, sql), r.answer)
	if err != nil {
		t.Fatalf("%.200s: %v", sql, err)
	}
	return plan
}

// record writes the catalog, with only the functions that the corpus may name, and the answers.
func record(t *testing.T) {
	f := newFixture(t)
	words := fixtureSQL + strings.Join(corpus(), " ")
	filtered := strings.Replace(catalogSQL, "from pg_proc group",
		"from pg_proc where $words$"+words+"$words$ ~ ('\\m' || proname || '\\(') group", 1)
	catalog := f.run("select json_strip_nulls((" + filtered + "))").rows[0]
	writeFile(t, catalogFile, strings.ReplaceAll(catalog, `{"oid"`, "\n"+`{"oid"`)+"\n")
	answers := map[string]recordedAnswer{}
	for _, sql := range corpus() {
		for _, a := range f.plan(sql).Answers {
			answers[questionKey(a.Question)] = recordedAnswer{a.Definition, a.Type}
		}
	}
	encoded, err := json.MarshalIndent(answers, "", "\t")
	if err != nil {
		t.Fatal(err)
	}
	writeFile(t, answersFile, string(encoded)+"\n")
}

// The file shows what shards are asked, which the answers alone do not tell.
func TestGoldenPlans(t *testing.T) {
	if *update {
		record(t)
	}
	r := readRecording(t)
	var got []string
	for _, sql := range corpus() {
		got = append(got, fmt.Sprintf("-- %.300s\n%v", strings.Join(strings.Fields(sql), " "), r.plan(t, sql)))
	}
	if *update {
		writeFile(t, plansFile, strings.Join(got, "\n\n")+"\n")
	}
	want := strings.Split(strings.TrimSuffix(string(readFile(t, plansFile)), "\n"), "\n\n")
	if len(got) != len(want) {
		t.Fatalf("%d plans, and %s has %d; run the test with -update", len(got), plansFile, len(want))
	}
	for i := range got {
		if got[i] != want[i] {
			t.Errorf("got\n%s\nwant\n%s", got[i], want[i])
		}
	}
}
