package proxy

import (
	"bytes"
	"cmp"
	"fmt"
	"maps"
	"os"
	"runtime"
	"runtime/metrics"
	"slices"
	"strconv"
	"syscall"
	"time"

	"ringside/internal/each"
	"ringside/resp"
	"ringside/sidecar/internal/fleetinfo"
	"ringside/sidecar/topology"
)

// infoCommands is the part of commandTable for INFO and CONFIG.
func infoCommands() map[string]command {
	return map[string]command{
		"info":             {run: ofSurveyor((*surveyor).info), inMulti: multiLocal},
		"lastsave":         {run: ofSurveyor((*surveyor).lastSave), inMulti: multiLocal},
		"config":           refused(whyConfigFile),
		"config|get":       {run: ofSurveyor((*surveyor).configGet), inMulti: multiLocal},
		"config|set":       {run: ofSurveyor((*surveyor).configSet), whyNot: whyConfigFile},
		"config|resetstat": {run: ofSurveyor((*surveyor).configResetStat), inMulti: multiLocal},
	}
}

// infoSection is one section of INFO.
type infoSection struct {
	heading string
	needs   needs
	write   func(*infoText)
	// extra: it is not among the default ones.
	extra bool
}

// infoSections are in Redis's order. There is no Latencystats: the sidecar keeps no percentiles by command.
var infoSections = [...]infoSection{
	{heading: "Server", write: (*infoText).server},
	{heading: "Clients", write: (*infoText).clients},
	{heading: "Memory", write: (*infoText).memory, needs: needInfo},
	{heading: "Persistence", write: (*infoText).persistence, needs: needInfo},
	{heading: "Stats", write: (*infoText).stats, needs: needInfo},
	{heading: "Replication", write: (*infoText).replication, needs: needInfo},
	{heading: "CPU", write: (*infoText).cpu},
	{heading: "Commandstats", write: (*infoText).commandStats, extra: true},
	{heading: "Errorstats", write: (*infoText).errorStats},
	{heading: "Cluster", write: (*infoText).cluster},
	{heading: "Keyspace", write: (*infoText).keyspace, needs: needInfo | needKeys},
	{heading: "Ringside", write: (*infoText).ringside, needs: needInfo},
}

// selectedBy reports whether the arguments of INFO ask for the section.
func (s *infoSection) selectedBy(args [][]byte) bool {
	if len(args) == 0 {
		return !s.extra
	}
	return slices.ContainsFunc(args, func(arg []byte) bool {
		is := func(word string) bool { return bytes.EqualFold(arg, []byte(word)) }
		return is(s.heading) || is("all") || is("everything") || is("default") && !s.extra
	})
}

// info is INFO [section...].
func (s *surveyor) info(cl *client, c *command, cmd resp.Command) bool {
	var q question
	var sections []*infoSection
	for i := range infoSections {
		if section := &infoSections[i]; section.selectedBy(cmd.Args[1:]) {
			sections = append(sections, section)
			q.needs |= section.needs
		}
	}
	q.inOutage = outageReplyOf(cmd.Args[1:], cl.db == 0 && len(s.worker.server.keyspaces.Keyspaces()) > 0)
	proto, db, version := cl.proto, cl.db, cl.redisVersion()
	sole := s.worker.wholes.soleServer(db)
	q.answer = func(dst []byte, r *report) []byte {
		text := infoText{report: r, db: db, sole: sole, version: version}
		for i, section := range sections {
			if i > 0 {
				text.out.WriteString("\r\n")
			}
			fmt.Fprintf(&text.out, "# %s\r\n", section.heading)
			section.write(&text)
		}
		return resp.AppendVerbatim(dst, proto, [3]byte{'t', 'x', 't'}, text.out.String())
	}
	return s.ask(cl, c, q)
}

// lastSave is LASTSAVE: the oldest of the times at which the servers of the client's database have last saved.
func (s *surveyor) lastSave(cl *client, c *command, _ resp.Command) bool {
	db := cl.db
	return s.ask(cl, c, question{needs: needInfo, answer: func(dst []byte, r *report) []byte {
		for _, f := range fleetinfo.Persistence(each.Map(r.holders(db), r.info)) {
			if at, err := strconv.ParseInt(f.Value, 10, 64); f.Name == "rdb_last_save_time" && err == nil {
				return resp.AppendInt(dst, at)
			}
		}
		return resp.AppendError(dst, "ERR a cache server has not said when it has last saved")
	}})
}

// redisVersion is the version that HELLO and INFO tell the client: the lowest of the servers that run its commands.
// While none is known it is that of the sidecar's own command table.
func (cl *client) redisVersion() string {
	w := cl.worker
	versionOf := w.server.deps.VersionOf
	if versionOf == nil {
		return redisVersion
	}
	if server := w.wholes.serverName(cl.db); server != "" && versionOf(server) != "" {
		return versionOf(server)
	}
	versions := each.Map(w.surveyor.fleet(), versionOf)
	return cmp.Or(fleetinfo.LowestVersion(versions), redisVersion)
}

// infoText is one reply to INFO in the making.
type infoText struct {
	report  *report
	db      int    // that the client has selected
	sole    string // the server that has all of its plain keys, if one has
	version string // that it is told
	out     bytes.Buffer
}

func (t *infoText) text(name, value string) { fmt.Fprintf(&t.out, "%s:%s\r\n", name, value) }

func (t *infoText) count(name string, n uint64) { t.text(name, strconv.FormatUint(n, 10)) }

func (t *infoText) number(name string, n int) { t.text(name, strconv.Itoa(n)) }

func (t *infoText) fraction(name string, f float64, digits int) {
	t.text(name, strconv.FormatFloat(f, 'f', digits, 64))
}

func (t *infoText) fields(fields []fleetinfo.Field) {
	for _, f := range fields {
		t.text(f.Name, f.Value)
	}
}

func (t *infoText) fleet() []fleetinfo.Fields { return each.Map(t.report.fleet, t.report.info) }

func (t *infoText) holders() []fleetinfo.Fields {
	return each.Map(t.report.holders(t.db), t.report.info)
}

func (t *infoText) server() {
	s, now := t.report.server, time.Now()
	up := now.Sub(s.started)
	t.text("redis_version", t.version)
	t.text("redis_mode", "standalone")
	t.text("os", runtime.GOOS)
	t.number("arch_bits", strconv.IntSize)
	t.number("process_id", os.Getpid())
	t.text("run_id", s.runID)
	t.number("tcp_port", s.port())
	t.count("server_time_usec", uint64(now.UnixMicro()))
	t.count("uptime_in_seconds", uint64(up/time.Second))
	t.count("uptime_in_days", uint64(up/(24*time.Hour)))
}

func (t *infoText) clients() {
	a := t.report.activity()
	t.number("connected_clients", a.clients)
	t.number("maxclients", t.report.server.maxClients())
	t.number("blocked_clients", a.blocked)
	t.number("tracking_clients", a.tracking.clients)
	t.number("pubsub_clients", a.subscribers)
}

func (t *infoText) memory() { t.fields(fleetinfo.Memory(t.fleet(), t.holders())) }

func (t *infoText) persistence() {
	t.number("loading", 0) // the sidecar loads nothing, and ioredis sends no command while this is anything else
	t.fields(fleetinfo.Persistence(t.holders()))
}

func (t *infoText) stats() {
	a := t.report.activity()
	var errorReplies uint64
	for _, n := range a.errorReplies {
		errorReplies += n
	}
	t.count("total_connections_received", a.connections)
	t.count("total_commands_processed", a.commands)
	t.fraction("instantaneous_ops_per_sec", a.commandRate, 0)
	t.count("total_net_input_bytes", a.traffic.In)
	t.count("total_net_output_bytes", a.traffic.Out)
	t.fraction("instantaneous_input_kbps", a.inRate/1024, 2)
	t.fraction("instantaneous_output_kbps", a.outRate/1024, 2)
	t.count("rejected_connections", a.rejected)
	t.fields(fleetinfo.Stats(t.fleet(), t.holders()))
	t.number("tracking_total_keys", a.tracking.keys)
	t.number("tracking_total_items", a.tracking.items)
	t.number("tracking_total_prefixes", a.tracking.prefixes)
	t.count("total_error_replies", errorReplies)
}

func (t *infoText) replication() {
	if t.sole != "" {
		t.fields(fleetinfo.Replication(t.report.info(t.sole)))
		return
	}
	t.text("role", "master")
	t.number("connected_slaves", 0)
	t.number("master_repl_offset", 0) // as in ROLE
}

func (t *infoText) cpu() {
	var used syscall.Rusage
	if syscall.Getrusage(syscall.RUSAGE_SELF, &used) == nil {
		t.fraction("used_cpu_sys", time.Duration(used.Stime.Nano()).Seconds(), 6)
		t.fraction("used_cpu_user", time.Duration(used.Utime.Nano()).Seconds(), 6)
	}
}

func (t *infoText) commandStats() {
	all := t.report.activity().byCommand
	for _, i := range slices.Sorted(maps.Keys(all)) {
		c, usec := all[i], all[i].spent.Microseconds()
		t.text("cmdstat_"+t.report.server.commands.infoAt(i).Name,
			fmt.Sprintf("calls=%d,usec=%d,usec_per_call=%.2f,rejected_calls=%d,failed_calls=%d",
				c.calls, usec, float64(usec)/float64(max(c.calls, 1)), c.rejected, c.failed))
	}
}

func (t *infoText) errorStats() {
	all := t.report.activity().errorReplies
	for _, code := range slices.Sorted(maps.Keys(all)) {
		if code != otherErrorCode {
			t.text("errorstat_"+code, "count="+strconv.FormatUint(all[code], 10))
		}
	}
}

func (t *infoText) cluster() { t.number("cluster_enabled", 0) }

func (t *infoText) keyspace() {
	for db := range topology.Databases {
		if line, known := t.report.keyspace(db); known && line.Keys > 0 {
			t.text("db"+strconv.Itoa(db), line.String())
		}
	}
}

func (t *infoText) ringside() {
	r := t.report
	s, a := r.server, r.activity()
	t.text("version", s.cfg.Version)
	t.text("name", s.cfg.Name)
	t.number("sidecars", s.deps.Cluster.Sidecars())
	if topo := r.topology; topo != nil {
		t.count("epoch", topo.Epoch)
		t.text("digest", topo.Digest().String())
		t.number("cache_servers", len(topo.Caches))
		t.number("cache_servers_in_use", len(r.fleet))
		t.number("cache_servers_answered", len(r.answers))
		t.number("shards", len(topo.Shards))
	}
	t.count("row_hits", a.rowHits)
	t.count("row_misses", a.rowMisses)
	t.number("row_operations", int(s.rowOps.Load()))
	t.number("upstreams", a.upstreams)
	t.number("upstream_waiting_requests", a.inFlight)
	t.count("sidecar_used_memory", memoryInUse())
}

func memoryInUse() uint64 {
	sample := []metrics.Sample{{Name: "/memory/classes/heap/objects:bytes"}}
	metrics.Read(sample)
	return sample[0].Value.Uint64()
}
