package proxy

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"ringside/internal/rig"
	"ringside/resp"
	"ringside/sidecar/internal/fleetinfo"
	"ringside/sidecar/topology"
)

// infoOf sends INFO with these arguments.
func infoOf(w *wire, sections string) fleetinfo.Fields {
	w.t.Helper()
	return fleetinfo.Parse(decoded(w.t, w.do("INFO "+sections)).Text)
}

func decoded(t testing.TB, frame string) resp.Value {
	t.Helper()
	v, _, err := resp.Decode([]byte(frame))
	if err != nil || resp.IsError([]byte(frame)) {
		t.Fatalf("%q: %v", frame, err)
	}
	return v
}

// leftOut is the wanted value of a field that must not be there.
const leftOut = "(left out)"

func wantFields(t testing.TB, got fleetinfo.Fields, want map[string]string) {
	t.Helper()
	for name, value := range want {
		has, ok := got[name]
		if !ok {
			has = leftOut
		}
		if has != value {
			t.Errorf("%s is %q, want %q", name, has, value)
		}
	}
}

func numberIn(t testing.TB, fields fleetinfo.Fields, name string) int {
	t.Helper()
	n, err := strconv.Atoi(fields[name])
	if err != nil {
		t.Fatalf("%s: %v", name, err)
	}
	return n
}

// awaitField waits until a field of INFO has the value.
func awaitField(w *wire, name, value string) {
	w.t.Helper()
	rig.Eventually(w.t, func() error {
		if got := infoOf(w, "")[name]; got != value {
			return fmt.Errorf("%s is %q, want %q", name, got, value)
		}
		return nil
	})
}

func TestInfoSelectsSections(t *testing.T) {
	t.Parallel()
	w := start(t, 1, nil).dial()
	const (
		usual = "Server Clients Memory Persistence Stats Replication CPU Errorstats Cluster Keyspace Ringside"
		all   = "Server Clients Memory Persistence Stats Replication CPU Commandstats " +
			"Errorstats Cluster Keyspace Ringside"
	)
	for args, want := range map[string]string{
		"": usual, "default": usual, "ALL": all, "everything": all, "default commandstats": all,
		"cpu SERVER cpu": "Server CPU", "nosuch": "", "nosuch Memory": "Memory", "latencystats": "",
	} {
		var got []string
		for section := range strings.SplitSeq(decoded(t, w.do("INFO "+args)).Text, "\r\n\r\n") {
			heading, _, _ := strings.Cut(section, "\r\n")
			got = append(got, strings.TrimPrefix(heading, "# "))
		}
		if strings.Join(got, " ") != want {
			t.Errorf("INFO %s: %q, want %s", args, got, want)
		}
	}
	const cluster = "# Cluster\r\ncluster_enabled:0\r\n"
	w.want("INFO cluster", bulk(cluster))
	w.do("HELLO 3")
	w.want("INFO cluster", fmt.Sprintf("=%d\r\ntxt:%s\r\n", len(cluster)+4, cluster))
}

func TestInfoTellsTheFleet(t *testing.T) {
	t.Parallel()
	b := start(t, 2, nil)
	c1, c2, w := dial(t, b.caches[0].Addr()), dial(t, b.caches[1].Addr()), b.dial()
	c1.want("CONFIG SET maxmemory 100mb maxmemory-policy volatile-ttl", "+OK\r\n")
	for _, c := range []*wire{c1, c2} {
		c.want("MSET rs:ring 1 rs:ready x rs:closed:s1 1", "+OK\r\n")
		c.want("SET rs:carrying:s1 x EX 1000", "+OK\r\n")
	}
	wantFields(t, infoOf(w, ""), map[string]string{
		"db0": leftOut, "maxmemory": "0", "maxmemory_policy": "volatile-ttl", "aof_enabled": "0", "loading": "0",
		"cache_servers_in_use": "2", "cache_servers_answered": "2",
	})

	c2.want("CONFIG SET maxmemory 200mb maxmemory-policy allkeys-lfu", "+OK\r\n")
	for i := range 20 {
		w.want(fmt.Sprintf("SET brief%d v PX 1", i), "+OK\r\n")
	}
	awaitField(w, "expired_keys", "20")
	w.want("SET timed v EX 1000", "+OK\r\n")
	w.want("SETRANGE large 8000000 v", ":8000001\r\n")
	w.do("HELLO 3")
	info := infoOf(w, "")
	wantFields(t, info, map[string]string{
		"maxmemory": "314572800", "maxmemory_human": "300.00M", "maxmemory_policy": "allkeys-lfu", "evicted_keys": "0",
	})
	used := numberIn(t, info, "used_memory")
	if used < 8000000 || !strings.HasPrefix(info["db0"], "keys=2,expires=1,") {
		t.Errorf("used_memory %d, db0 %s", used, info["db0"])
	}

	// In a database too large to be searched the markers are still not counted.
	for _, c := range []*wire{c1, c2} {
		c.want("DEL rs:carrying:s1", ":1\r\n")
	}
	var pairs strings.Builder
	for i := range 1000 {
		fmt.Fprintf(&pairs, " k%d v", i)
	}
	w.want("MSET"+pairs.String(), "+OK\r\n")
	if line := infoOf(w, "keyspace")["db0"]; !strings.HasPrefix(line, "keys=1002,expires=1,") {
		t.Errorf("db0: %s", line)
	}
	w.want("DBSIZE", ":1002\r\n")

	before := infoOf(w, "stats")
	w.do("MGET k1 k2 k3 none")
	for name, more := range map[string]int{"keyspace_hits": 3, "keyspace_misses": 1} {
		if got := numberIn(t, infoOf(w, "stats"), name) - numberIn(t, before, name); got != more {
			t.Errorf("%s has grown by %d, want %d", name, got, more)
		}
	}

	c2.want("CONFIG SET maxmemory 1", "+OK\r\n")
	awaitField(c2, "db0", "")
	evicted := infoOf(c2, "stats")["evicted_keys"]
	if got := infoOf(w, "stats")["evicted_keys"]; got != evicted || got == "0" {
		t.Errorf("evicted_keys is %s, the server's %s", got, evicted)
	}
}

func TestInfoTellsTheSidecarsActivity(t *testing.T) {
	t.Parallel()
	b := start(t, 1, func(c *Config) { c.MaxClients = 3 })
	w, subscriber, blocked := b.dial(), b.dial(), b.dial()
	w.want("PING", "+PONG\r\n")
	subscriber.do("SUBSCRIBE a")
	blocked.send("BLPOP none 0")
	awaitField(w, "blocked_clients", "1")
	b.dial().reply()
	wantFields(t, infoOf(w, ""), map[string]string{
		"connected_clients": "3", "pubsub_clients": "1", "maxclients": "3",
		"total_connections_received": "3", "rejected_connections": "1",
	})

	w.want("CONFIG RESETSTAT", "+OK\r\n")
	var in, out int
	for _, command := range []string{
		"SET k v", "GET k", "GET k", "LPUSH k v", "NOSUCH", "GET user:01", "CLUSTER INFO", "STRLEN",
		"EVAL 'return {err=\"A:B c\"}' 1 k",
	} {
		in += len(resp.AppendCommandString(nil, words(command)...))
		out += len(w.do(command))
	}
	info := infoOf(w, "all")
	wantFields(t, info, map[string]string{
		"total_commands_processed": "10", "total_connections_received": "0", "rejected_connections": "0",
		"total_net_input_bytes":  strconv.Itoa(in + len(resp.AppendCommandString(nil, "INFO", "all"))),
		"total_net_output_bytes": strconv.Itoa(len("+OK\r\n") + out),
		"total_error_replies":    "6", "errorstat_ERR": "count=3", "errorstat_WRONGTYPE": "count=1",
		"errorstat_BADKEY": "count=1", "errorstat_A": leftOut, "errorstat_": leftOut,
		"cmdstat_ping": leftOut, "connected_clients": "3",
	})
	for name, want := range map[string]string{
		"set": "rejected_calls=0,failed_calls=0", "get": "rejected_calls=1,failed_calls=0",
		"lpush":  "rejected_calls=0,failed_calls=1",
		"strlen": "calls=0,usec=0,usec_per_call=0.00,rejected_calls=1,failed_calls=0",
	} {
		if got := info["cmdstat_"+name]; !strings.HasSuffix(got, want) {
			t.Errorf("cmdstat_%s is %q, want %q at its end", name, got, want)
		}
	}
	var usec int
	var each float64
	if _, err := fmt.Sscanf(info["cmdstat_get"], "calls=2,usec=%d,usec_per_call=%f", &usec, &each); err != nil ||
		usec == 0 || each != float64(usec)/2 {
		t.Errorf("cmdstat_get: %s", info["cmdstat_get"])
	}
	if n := b.count("commands_total", "command=ping"); n != 1 {
		t.Errorf("after CONFIG RESETSTAT Prometheus sees %v PINGs", n)
	}
}

func TestInfoTellsTracking(t *testing.T) {
	t.Parallel()
	b := start(t, 1, nil)
	reader, listener := b.dial(), b.dial()
	reader.do("HELLO 3")
	listener.do("HELLO 3")
	reader.wantAll("CLIENT TRACKING ON", replyOK, "EXISTS k", ":0\r\n")
	listener.want("CLIENT TRACKING ON BCAST PREFIX a PREFIX b", replyOK)
	wantFields(t, infoOf(b.dial(), ""), map[string]string{
		"tracking_clients":    "2",
		"tracking_total_keys": "1", "tracking_total_items": "1", "tracking_total_prefixes": "2",
	})
}

func TestRatesAreOfTheLastSeconds(t *testing.T) {
	t.Parallel()
	b := start(t, 1, func(c *Config) { c.Loops = 1 })
	got := onLoops(b.server, func(w *worker) activity {
		w.turn()
		w.stats.commands[0] = 1000
		w.stats.meter.older = totalsAt{totals{commands: 700}, w.now - int64(2*time.Second)}
		return w.stats.meter.activity()
	})[0]
	if got.commandRate != 150 {
		t.Errorf("%v commands a second, want 150", got.commandRate)
	}
	rig.Await(t, "an idle sidecar's rate is 0", func() bool {
		return b.server.gatherActivity().commandRate == 0
	})
}

func TestErrorCodesAreBounded(t *testing.T) {
	m := newMeter()
	m.countError([]byte("-" + strings.Repeat("X", maxErrorCode+1) + "\r\n"))
	for i := range 2 * maxErrorCodes {
		m.countError(fmt.Appendf(nil, "-E%d text\r\n", i))
	}
	m.countError([]byte("-E0 again\r\n"))
	if got := m.errorReplies; len(got) != maxErrorCodes || got["E0"] != 2 || got[otherErrorCode] != maxErrorCodes+2 {
		t.Errorf("%d codes, %d of the first, %d others", len(got), got["E0"], got[otherErrorCode])
	}
}

func TestInfoKeepsItsPlace(t *testing.T) {
	t.Parallel()
	w := start(t, 2, nil).dial()
	keys := func(n int) string { return bulk(fmt.Sprintf("# Keyspace\r\ndb0:keys=%d,expires=0,avg_ttl=0\r\n", n)) }
	const queued = "+QUEUED\r\n"
	w.send("SET a v", "INFO keyspace", "SET b v", "INFO keyspace",
		"MULTI", "SET c v", "INFO keyspace", "GET c", "CONFIG GET appendonly", "PING", "EXEC",
		"MULTI", "INFO keyspace", "EXEC", "DEL a",
		"MULTI", "INFO", "DISCARD")
	for i, want := range []string{
		"+OK\r\n", keys(1), "+OK\r\n", keys(2),
		"+OK\r\n", queued, queued, queued, queued, queued,
		"*5\r\n+OK\r\n" + keys(3) + bulk("v") + "*2\r\n" + bulk("appendonly") + bulk("no") + "+PONG\r\n",
		"+OK\r\n", queued, "*1\r\n" + keys(3), ":1\r\n",
		"+OK\r\n", queued, "+OK\r\n",
	} {
		if got := w.reply(); got != want {
			t.Errorf("reply %d: %q, want %q", i, got, want)
		}
	}
}

// withoutFleet is what INFO says while a server does not answer.
var withoutFleet = map[string]string{
	"loading": "0", "role": "master", "redis_version": redisVersion, "connected_clients": "1",
	"cache_servers_in_use": "2", "cache_servers_answered": "1",
	"used_memory": leftOut, "maxmemory_policy": leftOut, "evicted_keys": leftOut,
	"aof_enabled": leftOut, "db0": leftOut,
}

func TestInfoWithoutOneServer(t *testing.T) {
	t.Parallel()
	// With this ReplyTimeout a reply that waited for the silent server would never come.
	b := start(t, 2, func(c *Config) { c.ConnectTimeout, c.ReplyTimeout = 1500*time.Millisecond, time.Hour })
	first, second, w := dial(t, b.caches[0].Addr()), dial(t, b.caches[1].Addr()), b.dial()
	first.want("SET k v", "+OK\r\n")
	const line = "keys=1,expires=0,avg_ttl=0"
	check := func() {
		t.Helper()
		awaitField(w, "cache_servers_answered", "1")
		wantFields(t, infoOf(w, ""), withoutFleet)
		w.want("CONFIG GET maxmemory* port", "*2\r\n"+bulk("port")+bulk(strconv.Itoa(b.server.port())))
	}
	awaitField(w, "db0", line)

	if err := b.caches[1].Pause(); err != nil {
		t.Fatal(err)
	}
	check()
	if err := b.caches[1].Resume(); err != nil {
		t.Fatal(err)
	}
	awaitField(w, "db0", line)

	second.want("ACL SETUSER default -info", "+OK\r\n")
	check()
	second.want("ACL SETUSER default +info -exists", "+OK\r\n")
	awaitField(w, "cache_servers_answered", "2")
	wantFields(t, infoOf(w, ""), map[string]string{"db0": leftOut})

	if err := b.caches[1].Kill(); err != nil {
		t.Fatal(err)
	}
	check()
}

func TestInfoOfManyClientsSharesSurveys(t *testing.T) {
	t.Parallel()
	var asked atomic.Int64
	entered, release := make(chan struct{}), make(chan struct{})
	server := fake(t, func(args []string) string {
		if slices.Equal(args, []string{"INFO"}) && asked.Add(1) == 1 {
			close(entered)
			<-release
		}
		return ""
	})
	caches := []topology.Cache{{Name: "c1", Addr: server.addr, Weight: 1, RunID: fakeRunID}}
	b := startBefore(t, caches, func(c *Config) { c.Loops, c.ConnectTimeout, c.ReplyTimeout = 1, time.Hour, time.Hour })
	infoOf(b.dial(), "server clients cpu") // asks no server
	clients := []*wire{b.dial()}
	clients[0].send("INFO memory")
	<-entered
	for range 50 {
		w := b.dial()
		w.send("INFO memory")
		clients = append(clients, w)
	}
	rig.Await(t, "all clients wait", func() bool {
		return onLoops(b.server, func(w *worker) int { return len(w.surveyor.queued) })[0] >= 50
	})
	_ = clients[50].conn.Close() // a client may leave while it waits
	close(release)
	for _, w := range clients[:50] {
		if got := w.reply(); got != bulk("# Memory\r\n") {
			t.Errorf("%q", got)
		}
	}
	if n := asked.Load(); n != 2 {
		t.Errorf("the server was asked %d times, want 2", n)
	}
}

// tellVersions gives the bench what the sidecar's probes would know.
func (b *bench) tellVersions(versions map[string]string) {
	onLoops(b.server, func(*worker) bool {
		b.server.deps.VersionOf = func(server string) string { return versions[server] }
		return true
	})
	onLoops(b.server, func(*worker) bool { return true }) // every loop has seen the last write
}

func TestInfoTellsTheLowestVersion(t *testing.T) {
	t.Parallel()
	b := start(t, 3, nil)
	b.tellVersions(map[string]string{"c1": "8.10.0", "c2": "8.2.1"})
	wantFields(t, infoOf(b.dial(), "server"), map[string]string{"redis_version": "8.2.1"})
}
