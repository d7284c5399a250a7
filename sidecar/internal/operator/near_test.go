package operator

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"ringside/internal/nearcache"
	"ringside/shard/keyspace"
	"ringside/sidecar/admin"
	"ringside/sidecar/internal/heat"
	"ringside/sidecar/proxy"
	"ringside/sidecar/topology"
)

func nearKeyspaces(t *testing.T) *keyspace.Set {
	t.Helper()
	user, err := keyspace.Compile(keyspace.Spec{Name: "user", Pattern: "user:{id:int}", Table: "users", TTL: time.Minute})
	if err != nil {
		t.Fatal(err)
	}
	set, err := keyspace.NewSet([]*keyspace.Keyspace{user})
	if err != nil {
		t.Fatal(err)
	}
	return set
}

func settledNear(keyspace, prefix string, lease time.Duration) topology.Near {
	s := nearcache.Setting{Keys: nearcache.Keys{Keyspace: keyspace, Prefix: prefix}, Lease: lease}
	return topology.Near{Setting: s, Reads: lease, Writes: lease}
}

func TestWhatANameMeansForTheNearCache(t *testing.T) {
	const lease = 5 * time.Millisecond
	set := func(name string) admin.NearChange { return admin.NearChange{Name: name, Lease: lease} }
	off := func(name string) admin.NearChange { return admin.NearChange{Name: name, Off: true} }
	records := []topology.Near{settledNear("gone", "", lease), settledNear("", "user", lease), settledNear("", "old:", 0)}
	const cure = "name the keyspace, as in `ringside near set user 5ms`"
	for want, text := range map[admin.NearChange]string{
		set("user"):          "[keyspace user]",
		set("USER"):          "[keyspace user]",
		set("Flags:"):        `[prefix "Flags:"]`,
		set("user:flags:"):   `[prefix "user:flags:"]`,
		set("user:"):         cure,
		set("user:*"):        cure,
		set("user:42"):       cure,
		set("user:{id:int}"): cure,
		set("flags:*"):       "leave the * out",
		set("rs:"):           "ringside's own",
		off("user:"):         "as in `ringside near off user`",
		off("gone"):          "[keyspace gone]",
		off("user"):          `[prefix "user"]`,
		off("old:"):          `[prefix "old:"]`,
		off(""):              `[keyspace gone prefix "user"]`,

		{Name: "user", Lease: time.Second}: "the lease is 1s: it must be from 1ms to 500ms",
		{Name: "user", Lease: -lease}:      "the lease is -5ms",
	} {
		keys, err := nearKeysOf(want, records, nearKeyspaces(t), time.Second)
		if got := fmt.Sprint(keys, err); !strings.Contains(got, text) {
			t.Errorf("%+v: got %s, want %s", want, got, text)
		}
	}
}

func TestWhichKeysWouldGainByTheNearCache(t *testing.T) {
	records := []topology.Near{
		settledNear("", "flags:", time.Millisecond), settledNear("", "old:", 0), settledNear("", "us", time.Millisecond),
		settledNear("order", "", time.Millisecond),
	}
	judge := nearJudge{records: records, keyspaces: nearKeyspaces(t), loops: 2}
	gets := func(rate float64) proxy.Uses { return proxy.Uses{Reads: rate, Gets: rate} }
	for _, test := range []struct {
		key  string
		uses proxy.Uses
		want string
	}{
		{"user:1", proxy.Uses{Reads: 500}, "would_gain ringside near set user 5ms"},
		{"user:1", proxy.Uses{Reads: 950, Writes: 50}, "would_gain ringside near set user 5ms"},
		{"user:1", proxy.Uses{Reads: 800, Writes: 200}, ""},
		{"user:01", gets(500), ""},
		{"motd", gets(500), "would_gain ringside near set motd 5ms"},
		{"motd", gets(300), "would_gain ringside near set motd 20ms"},
		{"motd", gets(90), ""},
		{"hash", proxy.Uses{Reads: 500}, ""},
		{"flags:a", proxy.Uses{Writes: 500}, "near"},
		{"old:a", gets(500), "would_gain ringside near set old:a 5ms"},
		{"-it's $x", gets(500), `would_gain ringside near set -- '-it'\''s $x' 5ms`},
		{"User", gets(500), ""},
		{"a*", gets(500), ""},
		{"a\nb", gets(500), ""},
		{"\xff", gets(500), ""},
	} {
		verdict, command := judge.verdict(heat.Hot{Key: test.key, AtLeast: test.uses.Reads + test.uses.Writes}, test.uses)
		if got := strings.TrimSpace(string(verdict) + " " + command); got != test.want {
			t.Errorf("%q, %+v: got %q, want %q", test.key, test.uses, got, test.want)
		}
	}
	judge.records = []topology.Near{settledNear("user", "", time.Millisecond)}
	if verdict, _ := judge.verdict(heat.Hot{Key: "user:1"}, proxy.Uses{}); verdict != admin.KeyIsNear {
		t.Errorf("a row that is near: %q", verdict)
	}
}

func TestWarningsAboutNearRecords(t *testing.T) {
	user := func(ms time.Duration) []topology.Near {
		return []topology.Near{settledNear("user", "", ms*time.Millisecond)}
	}
	file := []nearcache.Setting{user(5)[0].Setting}
	const set = "change the file and send SIGHUP, or run `ringside near set user 5ms`"
	for name, test := range map[string]struct {
		got  []admin.Problem
		cure string
	}{
		"the same":            {nearFileWarnings(user(5), file, topology.Format2), ""},
		"not recorded yet":    {nearFileWarnings(nil, file, topology.Format2), ""},
		"off in both":         {nearFileWarnings(user(0), nil, topology.Format2), ""},
		"format 1":            {nearFileWarnings(nil, nil, topology.Format1), ""},
		"asked for, format 1": {nearFileWarnings(nil, file, topology.Format1), "`ringside cluster upgrade`"},
		"another lease":       {nearFileWarnings(user(9), file, topology.Format2), set},
		"turned off":          {nearFileWarnings(user(0), file, topology.Format2), set},
		"not in the file":     {nearFileWarnings(user(5), nil, topology.Format2), ""},
		"half of view_ttl":    {nearLeaseWarnings(user(500), time.Second), ""},
		"above half of it":    {nearLeaseWarnings(user(600), time.Second), "set user 500ms`, or raise view_ttl to 1.2s"},
	} {
		if test.cure == "" && len(test.got) > 0 ||
			test.cure != "" && (len(test.got) != 1 || !strings.Contains(test.got[0].Cure, test.cure)) {
			t.Errorf("%s: %v", name, test.got)
		}
	}
}
