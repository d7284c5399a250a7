package twemproxy

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"
	"time"
)

// Options of a proxy.
type Options struct {
	Servers  []string // host:port of the Redis servers
	Dir      string   // for its files; must exist
	MbufSize int      // size of its buffers, in bytes; 0: its own default. The best size depends on the load.
	Hash     string   // its hash function for keys, such as fnv1a_64; empty: murmur
	// Distribution is ketama, if empty, or another one. HashTag is the two characters around a tag, or empty.
	Distribution, HashTag string
	// Names are those of the servers, by address. A server without an entry is c1, c2 and so on; "" gives it no name.
	Names map[string]string
	// Weights are those of the servers, by address. A server without an entry has 1.
	Weights map[string]int
	// EjectFor is how long a server that has failed is left out of the ring; 0: it stays in, and its keys give errors.
	EjectFor time.Duration
}

const (
	// logLevel is LOG_WARN. At the default level, LOG_NOTICE (5), twemproxy prepares a log entry for every request,
	// which doubles its processor time under pipelined load.
	logLevel    = 4
	defaultMbuf = 16384
)

// tuning returns the command-line arguments that affect speed. The interval of the statistics (-i) keeps its default:
// one aggregation in 30 seconds, on a thread of its own, costs nothing that a benchmark could see.
func (o Options) tuning() []string {
	return []string{"-v", strconv.Itoa(logLevel), "-m", strconv.Itoa(cmp.Or(o.MbufSize, defaultMbuf))}
}

// pool returns the settings of the server pool that affect speed. It sets no timeout, which would cost a timer for
// every request.
func (o Options) pool() []string {
	settings := []string{
		// murmur reads four bytes per step, where the default, fnv1a_64, reads one.
		"hash: " + cmp.Or(o.Hash, "murmur"),
		// Of twemproxy's distributions only ketama is consistent hashing, which is the job being compared.
		"distribution: " + cmp.Or(o.Distribution, "ketama"),
		// One connection per server puts the most requests into each system call, and keeps them in order.
		"server_connections: 1",
		// No measured request waits for a connection to be opened.
		"preconnect: true",
	}
	if o.EjectFor == 0 {
		// A slow server must cost the proxy time, not a part of its keys.
		return append(settings, "auto_eject_hosts: false")
	}
	// Ejection at the first failure gives clients the fewest errors.
	return append(settings, "auto_eject_hosts: true", "server_failure_limit: 1",
		fmt.Sprintf("server_retry_timeout: %d", o.EjectFor.Milliseconds()))
}

// config returns the configuration file of a proxy that listens on addr.
func (o Options) config(addr string) string {
	var text strings.Builder
	fmt.Fprintf(&text, "all:\n  listen: %s\n  redis: true\n  backlog: 4096\n", addr)
	for _, setting := range o.pool() {
		fmt.Fprintf(&text, "  %s\n", setting)
	}
	if o.HashTag != "" {
		fmt.Fprintf(&text, "  hash_tag: %q\n", o.HashTag)
	}
	text.WriteString("  servers:\n")
	for i, s := range o.Servers {
		name, named := o.Names[s]
		if !named {
			name = fmt.Sprintf("c%d", i+1)
		}
		entry := fmt.Sprintf("%s:%d %s", s, cmp.Or(o.Weights[s], 1), name)
		fmt.Fprintf(&text, "   - %s\n", strings.TrimSpace(entry))
	}
	return text.String()
}

func (o Options) settings() string {
	return "nutcracker " + strings.Join(o.tuning(), " ") + "; " + strings.Join(o.pool(), ", ")
}
