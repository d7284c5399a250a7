package forecast

import (
	"encoding/json"
	"flag"
	"os"
	"slices"
	"strings"
	"testing"

	"ringside/internal/rig"
)

var update = flag.Bool("update", false, "rewrite testdata")

const (
	byAuthor   = "select * from posts where author = $1"
	userByID   = "select * from users where id = $1"
	stampUser  = "update users set seen_at = $1 where id = $2"
	insertPost = "insert into posts (author) values ($1)"
)

func TestVerdicts(t *testing.T) {
	strict := quick(1e6, byAuthor)
	strict.Strict = true
	for name, c := range map[string]struct {
		entries []Entry
		verdict Verdict
		reason  string // of the first entry
	}{
		"reads that repeat":            {[]Entry{quick(1e6, byAuthor)}, WorthIt, ""},
		"writes of other keyed values": {[]Entry{quick(1e6, byAuthor), quick(2e4, insertPost)}, WorthIt, ""},
		"writes of the whole table": {
			[]Entry{quick(1e6, "select * from posts where author > $1"), quick(4e5, insertPost)},
			NotWorthIt, "would be paused",
		},
		"a write for each read": {[]Entry{quick(1e6, userByID), quick(1e6, stampUser)}, NotWorthIt, "would be paused"},
		"a bound that may never repeat": {
			[]Entry{quick(1e6, "select * from posts where made_at > $1")}, WorthATry, "may never repeat",
		},
		"a list of values": {
			[]Entry{quick(1e6, "select * from posts where author in ($1 /*, ... */)")}, WorthATry, "several values",
		},
		"a search": {[]Entry{quick(1e6, "select * from posts where author::text like $1")}, WorthATry, "searches"},
		"independent values": {
			[]Entry{quick(1e6, "select from posts p, comments c where p.author = $1 and c.post = $2")},
			WorthATry, "several columns",
		},
		"less work than the upkeep": {[]Entry{quick(1e5, userByID)}, NotWorthIt, ""},
		"too few values to key": {
			[]Entry{quick(1e6, "select * from posts where state = $1"), quick(5e5, insertPost)},
			NotWorthIt, "would be paused",
		},
		"reads of the clock": {[]Entry{quick(1e6, "select now() from users")}, NotWorthIt, "it calls now"},
		"large answers": {
			[]Entry{{Text: byAuthor, Calls: 1e4, Rows: 1e8, ExecTime: 1e5}}, NotWorthIt, "64 KiB",
		},
		"a role at repeatable read": {[]Entry{strict}, NotWorthIt, "above READ COMMITTED"},
		"transactions at repeatable read": {
			[]Entry{quick(1e6, byAuthor), quick(5e5, "begin isolation level repeatable read"), quick(5e5, "commit")},
			NotWorthIt, "above READ COMMITTED",
		},
		"a local role in each transaction": {
			[]Entry{quick(1e6, byAuthor), quick(1e6, "begin"), quick(1e6, "set local role a"), quick(1e6, "end")},
			WorthIt, "",
		},
	} {
		r := estimate(t, blog(c.entries...))
		reason := statementWith(t, r, "from").Reason
		if r.Verdict != c.verdict || !strings.Contains(reason, c.reason) || c.reason == "" && reason != "" {
			t.Errorf("%s: %s (%s), %q; want %s, %q", name, r.Verdict, r.Saving, reason, c.verdict, c.reason)
		}
		if width := r.Saving.High - r.Saving.Low; width < 0 || width > widestRange {
			t.Errorf("%s: the range is %s", name, r.Saving)
		}
	}
}

func TestAPausedTableCostsNothingAndTakesTheHitsOfItsJoins(t *testing.T) {
	r := estimate(t, blog(quick(1e5, "select from posts p, users u where u.id = p.author and u.id = $1"),
		quick(1e5, stampUser), quick(100, insertPost)))
	stays := func(table Table) bool { return !table.Paused }
	if slices.ContainsFunc(r.Tables, stays) || r.WriteCost.High != 0 || statementWith(t, r, "select").Hits.High != 0 {
		t.Errorf("got %+v", r.Estimate)
	}
}

func TestASlowStatementKeepsABusyTableCached(t *testing.T) {
	slow := Entry{Text: "select count(*) from users", Calls: 1e4, Rows: 1e4, ExecTime: 1e6}
	if r := estimate(t, blog(slow, quick(5e3, stampUser))); r.Tables[0].Paused || r.Verdict != WorthIt {
		t.Errorf("got %s, %+v", r.Verdict, r.Estimate)
	}
}

func TestHitsFallWithMoreValuesAndLessTraffic(t *testing.T) {
	hits := func(calls float64, text string) Range {
		return estimate(t, blog(quick(calls, text))).Statements[0].Hits
	}
	busy, rare, scattered := hits(1e5, userByID), hits(1e3, userByID), hits(1e5, "select from comments where id = $1")
	if busy.Low < 90 || rare.Low > 50 || scattered.Low > 5 || scattered.High >= busy.Low {
		t.Errorf("busy: %s; rare: %s; scattered: %s", busy, rare, scattered)
	}
}

func TestSessionsThatAPoolWouldSpareCount(t *testing.T) {
	for name, c := range map[string]struct {
		sessions, transactions, seconds float64
		want                            Range
	}{
		"a pool":                                {20, 1e5, 0, Range{0, 0}},
		"one for ten calls":                     {1e4, 1e5, 0, Range{70, 80}},
		"the same, since a reset 100 hours ago": {1e6, 1e7, 36e4, Range{70, 80}},
		"a pool, since an unknown time":         {1e4, 1e8, 0, Range{0, 0}},
	} {
		s := blog(quick(1e5, "select now() from users"))
		s.Sessions, s.Transactions, s.SessionSeconds = c.sessions, c.transactions, c.seconds
		if got := estimate(t, s).Connections; got < float64(c.want.Low) || got > float64(c.want.High) {
			t.Errorf("%s: got %v%%, want %s", name, got, c.want)
		}
	}
}

func TestUpkeepIsTakenFromTheSaving(t *testing.T) {
	busy, light := estimate(t, blog(quick(1e8, userByID))), estimate(t, blog(quick(1e6, userByID)))
	if busy.Upkeep != (Range{0, 0}) || busy.Saving.Low < 85 {
		t.Errorf("a busy database saves %s after an upkeep of %s", busy.Saving, busy.Upkeep)
	}
	if light.Upkeep != (Range{14, 32}) || light.Saving.High > 100-light.Upkeep.Low {
		t.Errorf("a light load saves %s after an upkeep of %s", light.Saving, light.Upkeep)
	}
}

func TestSettingsOfASessionAreSparedThoughNoReadHits(t *testing.T) {
	const setConfig = "select set_config($1, $2, $3)"
	for _, c := range []struct {
		text   string
		begins float64
		want   int
	}{
		{"set search_path = site", 0, 100},
		{"show search_path", 0, 100},
		{setConfig, 0, 100},
		{setConfig, 1e5, 0},
		{"set local search_path = site", 1e5, 0},
		{"set role clerk", 0, 0},
	} {
		r := estimate(t, blog(quick(1e5, c.text), quick(c.begins, "begin"), quick(1e5, "select now() from users")))
		if got := statementWith(t, r, c.text[:9]).Hits; got != (Range{c.want, c.want}) {
			t.Errorf("%s with %v transactions: got %s, want %d%%", c.text, c.begins, got, c.want)
		}
	}
}

func TestTheRangeHasAMarginAndABound(t *testing.T) {
	for _, c := range []struct {
		ends Range
		most int
		want Range
	}{
		{Range{40, 50}, 100, Range{30, 60}},
		{Range{40, 50}, 52, Range{30, 52}},
		{Range{10, 70}, 100, Range{25, 55}},
		{Range{-15, 0}, 0, Range{-25, 0}},
	} {
		if got := c.ends.withMargin(c.most); got != c.want {
			t.Errorf("%s below %d: got %s, want %s", c.ends, c.most, got, c.want)
		}
	}
}

func TestTooLittleGivesNoForecast(t *testing.T) {
	for cause, entries := range map[string][]Entry{
		"only 0 calls":    nil,
		"only 999 calls":  {quick(999, userByID)},
		"of other roles":  {quick(2000, userByID), {Hidden: true, Calls: 1e6}},
		"lost or cut off": {quick(2000, userByID), quick(1e6, "")},
	} {
		r := Of(blog(entries...), life)
		if r.Verdict != Unknown || r.Estimate != nil || !strings.Contains(r.Cause, cause) || len(r.Cure) == 0 {
			t.Errorf("got %+v, want the cause %q", r, cause)
		}
	}
}

func TestDoubtsGetNotes(t *testing.T) {
	for want, change := range map[string]func(*Sample){
		"":                        func(*Sample) {},
		"grant pg_read_all_stats": func(s *Sample) { s.Entries = append(s.Entries, Entry{Hidden: true, Calls: 1e5}) },
		"values are guessed":      func(s *Sample) { s.Sizes[users] = Size{Rows: 500, Hidden: true} },
		"pg_stat_statements.max":  func(s *Sample) { s.Evictions = 3 },
		"less than an hour":       func(s *Sample) { s.Seconds = 60 },
		"little to save":          func(s *Sample) { s.Seconds = 1e5 },
		"cut off":                 func(s *Sample) { s.Entries = append(s.Entries, quick(1e5, "select (")) },
		"keep its session": func(s *Sample) {
			s.Entries = append(s.Entries, quick(1e5, "select pg_advisory_lock($1)"))
		},
		"pooler": func(s *Sample) { s.Sessions = 1e5 },
		"need not repeat": func(s *Sample) {
			s.Entries = append(s.Entries, quick(1e5, "select from users where id = any ($1)"))
		},
		"above READ COMMITTED": func(s *Sample) {
			s.Entries = append(s.Entries, quick(1, "SET default_transaction_isolation TO 'repeatable read'"))
		},
		"The extremes are": func(s *Sample) {
			s.Entries = []Entry{quick(1e6, "select from posts where made_at > $1")}
		},
	} {
		s := blog(quick(1e6, userByID))
		change(s)
		notes, hasLast := strings.CutSuffix(strings.Join(estimate(t, s).Notes, "\n"), shortOfProcessors)
		if !hasLast || !strings.Contains(notes, want) || want == "" && notes != "" {
			t.Errorf("got %q, want %q", notes, want)
		}
	}
}

func TestTheReportAsTextAndJSON(t *testing.T) {
	s := blog(
		Entry{Text: `SELECT "posts"."id", "posts"."author", "posts"."state", "posts"."made_at" FROM "posts" ` +
			`WHERE "posts"."author" = $1 ORDER BY "posts"."id" DESC LIMIT $2`, Calls: 9e5, Rows: 9e6, ExecTime: 3e5},
		quick(4e5, "select count(*) from comments where post = $1"),
		quick(2e5, userByID), quick(2e5, stampUser), quick(5e3, insertPost),
		quick(9e3, "insert into comments values ($1)"),
		quick(6e4, "select * from posts where made_at > $1"), quick(5e4, "select * from posts where id = $1"),
		quick(4e4, "select count(*) from posts"), quick(3e4, "select * from posts where made_at > now() - interval $1"),
		quick(2e4, "select * from secrets"), quick(1e4, "BEGIN"), quick(1e4, "COMMIT"))
	s.Evictions = 1
	r := estimate(t, s)
	var text strings.Builder
	rig.Must(t, r.WriteText(&text))
	encoded, err := json.MarshalIndent(r, "", "  ")
	rig.Must(t, err)
	files := map[string]string{"testdata/blog.txt": text.String(), "testdata/blog.json": string(encoded) + "\n"}
	for path, got := range files {
		if *update {
			rig.Must(t, os.WriteFile(path, []byte(got), 0o644))
		}
		want, err := os.ReadFile(path)
		if rig.Must(t, err); got != string(want) {
			t.Errorf("%s differs; -update rewrites it. Got:\n%s", path, got)
		}
	}
}
