package admin

import (
	"context"
	"net/http"
	"reflect"
	"regexp"
	"strings"
	"testing"

	"ringside/sidecar/admin/internal/payload"

	"ringside/sidecar/topology"
)

var (
	shardDown = Problem{
		Kind: ShardDown, Subject: "s2", What: "shard s2 is down", Cure: "start the server",
		Detail: "connection refused by " + strings.Repeat("a-very-long-name.", 30),
	}
	cacheFull = Problem{Kind: CacheFull, Subject: "c1", What: "cache server c1 is full", Cure: "raise `maxmemory`"}
	degraded  = Problem{Kind: "invalidation_degraded", Subject: "s1", What: "invalidation of s1 is degraded"}
	evicting  = Problem{Kind: "cache_evicting", Subject: "c2", What: "cache server c2 evicts", Cure: "add `memory"}
)

// rowOf returns the words of a server's row in its table, and its markup.
func rowOf(t *testing.T, page, name string) (words, markup string) {
	t.Helper()
	_, tables, _ := strings.Cut(page, `id="servers"`) // the ring's legend names the servers too
	_, rest, found := strings.Cut(tables, `data-name="`+name+`">`)
	if !found {
		t.Fatalf("the page has no row for %s", name)
	}
	markup, _, _ = strings.Cut(rest, "</tr>")
	return wordsOf(markup), markup
}

func wordsOf(markup string) string {
	return strings.Join(strings.Fields(regexp.MustCompile(`<[^>]*>`).ReplaceAllString(markup, " ")), " ")
}

func TestThePageBeginsWithTheStatus(t *testing.T) {
	for _, test := range []struct {
		problems, warnings []Problem
		class, line, rest  string
	}{
		{nil, nil, "good", "✓ all is well", ""},
		{nil, []Problem{evicting}, "warn", "⚠\ufe0e all is well; 1 warning",
			" warning cache server c2 evicts Fix: add `memory"},
		{[]Problem{shardDown, cacheFull}, []Problem{evicting}, "bad", "✕ shard s2 is down; 1 more problem",
			" problem shard s2 is down : " + shardDown.Detail + " Fix: start the server" +
				" problem cache server c1 is full Fix: raise maxmemory warning cache server c2 evicts Fix: add `memory"},
	} {
		s := newSetup(t, small(t))
		s.deps.Status = func(context.Context) Status { return NewStatus(test.problems, test.warnings) }
		part, _ := pageOfServer(t, s, "/ring?part=status")
		if !strings.HasPrefix(part, `<div id="verdict" class="`+test.class+`"`) || wordsOf(part) != test.line+test.rest {
			t.Errorf("want %s, %q, but the status is\n%s", test.class, test.line+test.rest, part)
		}
		page, _ := pageOfServer(t, s, "/ring")
		contains(t, page, "<body>\n"+part, "<title>"+test.line+" · a1 · ringside</title>")
	}
}

func TestThePageOfAStartingSidecarIsNotGreen(t *testing.T) {
	server := newSetup(t, nil).server(t)
	for _, target := range []string{"/ring?format=html", "/ring?format=html&part=status"} {
		w := get(server, target)
		if w.Code != http.StatusServiceUnavailable {
			t.Errorf("%s: status %d", target, w.Code)
		}
		contains(t, w.Body.String(), `<div id="verdict" class="warn"`, "<b>sidecar a1 is starting</b>")
	}
}

func TestRowsOfServers(t *testing.T) {
	s := newSetup(t, small(t))
	s.deps.CacheUsage = func() []CacheUsage {
		return []CacheUsage{
			{Name: "c1", UsedBytes: 3 << 29, MaxBytes: 2 << 30, Policy: "allkeys-lru",
				Keys: 12345, Evicted: 70, EvictedLately: 7,
				Load: payload.CacheLoad{Requests: 1500, Hits: 900, Misses: 100, Errors: 12, LatencyMS: 0.25}},
			{Name: "c2", UsedBytes: 1 << 20, Policy: "noeviction",
				Load: payload.CacheLoad{Requests: unknown, Hits: unknown, Misses: unknown, LatencyMS: unknown}},
		}
	}
	s.deps.Invalidation = func() Invalidation {
		return Invalidation{Mode: "wal", Shards: []Following{
			{Name: "s1", State: "standby", Follower: "a2", LagMS: new(int64(420)), Slot: "slot", RetainedBytes: 2048},
			{Name: "s2", State: "active", Follower: "a1"},
		}}
	}
	page, _ := pageOfServer(t, s, "/ring")
	broken := NewStatus([]Problem{shardDown, cacheFull, degraded}, nil)
	s.deps.Status = func(context.Context) Status { return broken }
	brokenPage, _ := pageOfServer(t, s, "/ring")
	for _, test := range []struct {
		page, name, begins string
		green              int
	}{
		{page, "c1", "c1 active 1,500/s 12/s 0.25 ms 90.0% 1 21,865 33.36%", 1},
		{page, "c2", "c2 active – 0/s – – 2 43,671 66.64%", 1},
		{page, "c3", "c3 active not known", 1},
		{page, "s1", "s1 active following 420 ms 2 KiB a2", 2},
		{brokenPage, "c1", "c1 full 1,500/s", 0},
		{brokenPage, "s1", "s1 active degraded 420 ms", 1},
		{brokenPage, "s2", "s2 down not known – – a1", 0},
	} {
		words, markup := rowOf(t, test.page, test.name)
		if green := strings.Count(markup, "good"); !strings.HasPrefix(words, test.begins) || green != test.green {
			t.Errorf("%q with %d green marks, want %q with %d", words, green, test.begins, test.green)
		}
	}
	contains(t, wordsOf(page), "c1 1.5 GiB of 2 GiB 12,345 70 7 allkeys-lru 10.0.0.1:6379",
		"c2 1 MiB without a limit 0 0 0 noeviction", "c3 not known 10.0.0.3:6379")
	contains(t, wordsOf(brokenPage), "Cache servers, outside: c1 full c2 c3 Shards, inside: s1 s2 down")
}

func TestStateMarks(t *testing.T) {
	status := NewStatus([]Problem{shardDown, {Kind: CacheDown, Subject: "c1"}}, []Problem{evicting})
	for _, test := range []struct {
		sort, name, state string
		unreachable       bool
		want              []mark
	}{
		{"cache", "s2", "active", false, []mark{{levelGood, "active"}}}, // only the shard of that name is down
		{"shard", "s2", "active", true, []mark{{levelBad, "down"}}},
		{"shard", "s1", "active", true, []mark{{levelBad, "not reached"}}}, // before the status says so
		{"cache", "c1", "down", true, []mark{{levelBad, "down"}}},
		{"cache", "c1", "draining", false, []mark{{levelBad, "down"}, {levelWarn, "draining"}}},
		{"cache", "c2", "active", false, []mark{{levelGood, "active"}, {levelWarn, "evicting"}}},
		{"sidecar", "a2", "dead", false, []mark{{levelBad, "dead"}}},
		{"sidecar", "a2", "left", false, []mark{{"", "left"}}},
	} {
		if got := stateMarks(status, test.sort, test.name, test.state, test.unreachable); !reflect.DeepEqual(got, test.want) {
			t.Errorf("%+v: %v", test, got)
		}
	}
}

func TestKeysWithControlCharactersAreQuoted(t *testing.T) {
	c := small(t).Content()
	c.Overrides = []topology.Override{{ShardKey: "a\x1fb", Shard: "s1"}}
	top, err := topology.New(c)
	if err != nil {
		t.Fatal(err)
	}
	page, _ := pageOfServer(t, newSetup(t, top), "/ring?key=order:a%1fb:1")
	contains(t, page, `<code>&#34;a\x1fb&#34;</code></th><td>s1</td>`, `<dd><code>&#34;a\x1fb&#34;</code>`,
		`<dd><code>&#34;order:a\x1fb:1&#34;</code>`)
}

func TestUnits(t *testing.T) {
	for _, test := range []struct{ got, want string }{
		{duration(unknown), "–"}, {duration(0.234), "0.23 ms"}, {duration(2.34), "2.3 ms"}, {duration(234), "234 ms"},
		{duration(2340), "2.3 s"}, {duration(600_000), "10 min"},
		{size(0), "0 B"}, {size(1536), "1.5 KiB"}, {size(1 << 50), "1024 TiB"},
		{ratio(unknown), "–"}, {ratio(0.9876), "98.8%"}, {rate(0), "0/s"},
	} {
		if test.got != test.want {
			t.Errorf("%q, want %q", test.got, test.want)
		}
	}
}
