package proxy

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strconv"
	"strings"
	"testing"

	"ringside/cache"
	"ringside/sidecar/internal/fleetinfo"
)

func settingsOf(w *wire, patterns string) fleetinfo.Fields {
	w.t.Helper()
	pairs, settings := decoded(w.t, w.do("CONFIG GET "+patterns)).Elems, fleetinfo.Fields{}
	for i := 0; i < len(pairs); i += 2 {
		settings[pairs[i].Text] = pairs[i+1].Text
	}
	if 2*len(settings) != len(pairs) {
		w.t.Errorf("CONFIG GET %s has a name twice: %v", patterns, pairs)
	}
	return settings
}

func TestConfigGet(t *testing.T) {
	t.Parallel()
	b := start(t, 2, nil)
	c1, c2, w := dial(t, b.caches[0].Addr()), dial(t, b.caches[1].Addr()), b.dial()
	const both = "CONFIG SET masterauth secret timeout 777 notify-keyspace-events Ex set-max-intset-entries 33 "
	c1.want(both+"maxmemory 100mb hz 11", "+OK\r\n")
	c2.want(both+"maxmemory 200mb hz 12 maxmemory-policy allkeys-lfu", "+OK\r\n")

	// Where the servers agree, the answer is theirs.
	for _, patterns := range []string{
		"SAVE", "appendonly appendonly append?nly", "hash-max-* *-max-intset-*", "notify-*", "[l]ist-max-ziplist-size",
		"nosuch", "[", "''",
	} {
		if got, want := settingsOf(w, patterns), settingsOf(c1, patterns); !maps.Equal(got, want) {
			t.Errorf("CONFIG GET %s: %v, want %v", patterns, got, want)
		}
	}
	all := settingsOf(w, "*")
	wantFields(t, all, map[string]string{
		"maxmemory": "314572800", "maxmemory-policy": "allkeys-lfu", "hz": leftOut,
		"databases": "1", "timeout": "0",
		"port": strconv.Itoa(b.server.port()), "maxclients": strconv.Itoa(b.server.maxClients()),
		"masterauth": leftOut, "requirepass": leftOut, "dir": leftOut, "bind": leftOut, "replicaof": leftOut,
	})
	for name, value := range all {
		if strings.Contains(value, "secret") || strings.Contains(value, "/") || strings.Contains(value, "127.") {
			t.Errorf("%s is %q", name, value)
		}
	}

	c2.want("ACL SETUSER default -config", "+OK\r\n")
	w.do("HELLO 3")
	w.want("CONFIG GET maxmemory maxmemory-policy appendonly save notify-keyspace-events timeout", "%4\r\n"+
		bulk("appendonly")+bulk("no")+bulk("maxmemory")+bulk("314572800")+
		bulk("maxmemory-policy")+bulk("allkeys-lfu")+bulk("timeout")+bulk("0"))
}

func TestConfigSetWithoutARecord(t *testing.T) {
	t.Parallel()
	b := start(t, 2, nil)
	c1, c2, w := dial(t, b.caches[0].Addr()), dial(t, b.caches[1].Addr()), b.dial()
	w.want("CONFIG SET NOTIFY-keyspace-events KEA", "+OK\r\n")
	for _, args := range []string{
		"notify-keyspace-events ?", "notify-keyspace-events E notify-keyspace-events K", "notify-keyspace-events",
		"notify-keyspace-events E save",
	} {
		w.want("CONFIG SET "+args, c1.do("CONFIG SET "+args))
	}
	for _, args := range []string{"maxmemory 1", "notify-keyspace-events E maxmemory 1"} {
		if got := w.do("CONFIG SET " + args); !strings.HasPrefix(got, "-ERR CONFIG SET is not offered by ringside") {
			t.Errorf("CONFIG SET %s: %q", args, got)
		}
	}
	for _, c := range []*wire{c1, c2, w} {
		wantFields(t, settingsOf(c, "*"), map[string]string{eventsSetting: "AKE", "maxmemory": "0"})
	}
	c2.want("ACL SETUSER default -config", "+OK\r\n")
	if got := w.do("CONFIG SET notify-keyspace-events E"); !strings.HasPrefix(got, "-"+eventsFailed+"NOPERM") {
		t.Errorf("where CONFIG is forbidden: %q", got)
	}
}

func TestConfigSetIsRecorded(t *testing.T) {
	t.Parallel()
	b := start(t, 1, func(c *Config) { c.Loops = 1 })
	const bad = eventsFailed + "Invalid event class character."
	server := dial(t, b.caches[0].Addr())
	entered, release := make(chan struct{}), make(chan struct{})
	onLoops(b.server, func(*worker) bool {
		b.server.deps.SetKeyspaceEvents = func(_ context.Context, value string) error {
			switch value {
			case "Ex":
				close(entered)
				<-release
				return nil
			case "?":
				return &cache.ServerError{Server: "c1", Err: errors.New(bad)}
			}
			return fmt.Errorf("no catalog for %s", value)
		}
		return true
	})
	w := b.dial()
	w.want("GET k", "$-1\r\n")
	w.send("CONFIG SET notify-keyspace-events Ex", "SET k v")
	<-entered
	b.dial().want("GET k", "$-1\r\n") // by the same connection to the server as the SET would have gone
	close(release)
	if got := w.reply() + w.reply(); got != "+OK\r\n+OK\r\n" {
		t.Errorf("%q", got)
	}
	server.want("GET k", bulk("v"))
	w.want("CONFIG SET notify-keyspace-events ?", "-"+bad+"\r\n")
	w.want("CONFIG SET notify-keyspace-events K", "-"+eventsFailed+"no catalog for K\r\n")
}
