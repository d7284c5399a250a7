package forecast

import (
	"strings"
	"testing"

	"ringside/internal/rig"
)

const search = "select * from posts where author::text like $1"

// slow returns the entry of a statement that takes 2 ms for one row.
func slow(calls float64, text string) Entry {
	return Entry{Text: text, Calls: calls, Rows: calls, ExecTime: 2 * calls}
}

func TestAStandbyTakesTheSlowMissesOfCachedTables(t *testing.T) {
	strict := slow(1e6, search)
	strict.Strict = true
	for name, c := range map[string]struct {
		entries []Entry
		most    int // the high end of the share of the calls that move
	}{
		"slow searches":            {[]Entry{slow(1e6, search)}, 100},
		"quick, prepared searches": {[]Entry{{Text: search, Calls: 1e6, Rows: 1e6, ExecTime: 1e4, Plans: 1}}, 0},
		"slow reads that hit":      {[]Entry{slow(1e6, "select count(*) from posts")}, 0},
		"reads of the clock":       {[]Entry{slow(1e6, "select now() from posts")}, 0},
		"above READ COMMITTED":     {[]Entry{strict}, 0},
		"a paused table":           {[]Entry{slow(1e6, search), quick(1e6, insertPost)}, 100},
		"half of them after a write": {
			[]Entry{slow(1e6, search), quick(5e5, "begin"), quick(5e5, "insert into audit values ($1)")}, 50,
		},
	} {
		r := estimate(t, blog(c.entries...))
		if got := statementWith(t, r, "from posts").Standby; got.High != c.most {
			t.Errorf("%s: a standby runs %s of the calls, want up to %d%%", name, got, c.most)
		}
		if gains := r.SavingWithStandby.Low > r.Saving.Low+1; gains != (c.most > 0) {
			t.Errorf("%s: the saving is %s, and %s with a standby", name, r.Saving, r.SavingWithStandby)
		}
	}
}

func TestTheVerdictNamesAStandbyThatWouldChangeIt(t *testing.T) {
	r := estimate(t, blog(slow(1e6, "select * from comments where id = $1 and post::text like $2")))
	var text strings.Builder
	rig.Must(t, r.WriteText(&text))
	if r.Verdict != WorthATry || r.SavingWithStandby.Low < 80 || !strings.Contains(text.String(), "With a standby") {
		t.Errorf("got:\n%s", &text)
	}
}
