package console

import (
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"ringside/internal/each"
	"ringside/sidecar/internal/sqlstats"
)

// columnsOf is the version of PgBouncer whose columns the views have. Exporters choose their queries by it.
const columnsOf = "1.18.0"

// view is the result of one SHOW command.
type view struct {
	columns     []column
	connections bool // the rows need the snapshot's lists of connections
	rows        func(Settings, sqlstats.Snapshot) []row
}

type column struct {
	name string
	oid  uint32
	size int16
}

func typed(oid uint32, size int16) func(names ...string) []column {
	return func(names ...string) []column {
		return each.Map(names, func(name string) column { return column{name, oid, size} })
	}
}

var texts, integers, numerics = typed(25, -1), typed(23, 4), typed(1700, -1)

// row is values in text format; nil is NULL.
type row [][]byte

func text(s string) []byte { return []byte(strings.ToValidUTF8(s, "?")) }

func number[N int | int64 | uint32 | uint64](n N) []byte { return fmt.Append(nil, n) }

var zero = number(0)

// duration returns whole seconds and the remaining microseconds, for the pairs of columns such as wait and wait_us.
func duration(d time.Duration) (seconds, micros []byte) {
	return number(int64(d / time.Second)), number((d % time.Second).Microseconds())
}

var (
	statNames  = []string{"xact_count", "query_count", "bytes_received", "bytes_sent", "xact_time", "query_time", "wait_time"}
	statsTable = slices.Concat(texts("database"), numerics(statNames...))

	connectionTable = slices.Concat(
		texts("type", "user", "database", "state", "addr"), integers("port"), texts("local_addr"),
		integers("local_port"), texts("connect_time", "request_time"), integers("wait", "wait_us", "close_needed"),
		texts("ptr", "link"), integers("remote_pid"), texts("tls", "application_name"))
)

// views are by the word after SHOW.
var views = map[string]*view{
	"POOLS": {rows: poolRows, columns: slices.Concat(
		texts("database", "user"),
		integers("cl_active", "cl_waiting", "cl_active_cancel_req", "cl_waiting_cancel_req", "sv_active",
			"sv_active_cancel", "sv_being_canceled", "sv_idle", "sv_used", "sv_tested", "sv_login", "maxwait", "maxwait_us"),
		texts("pool_mode"))},
	"STATS": {rows: statRows(totals, averages), columns: slices.Concat(
		texts("database"),
		numerics("total_xact_count", "total_query_count", "total_received", "total_sent", "total_xact_time",
			"total_query_time", "total_wait_time", "avg_xact_count", "avg_query_count", "avg_recv", "avg_sent",
			"avg_xact_time", "avg_query_time", "avg_wait_time"))},
	"STATS_TOTALS":   {rows: statRows(totals), columns: statsTable},
	"STATS_AVERAGES": {rows: statRows(averages), columns: statsTable},
	"TOTALS":         {rows: totalRows, columns: slices.Concat(texts("name"), numerics("value"))},
	"CLIENTS":        {rows: clientRows, columns: connectionTable, connections: true},
	"SERVERS":        {rows: serverRows, columns: connectionTable, connections: true},
	"DATABASES": {rows: databaseRows, columns: slices.Concat(
		texts("name", "host"), integers("port"), texts("database", "force_user"),
		integers("pool_size", "min_pool_size", "reserve_pool"), texts("pool_mode"),
		integers("max_connections", "current_connections", "paused", "disabled"))},
	"USERS":   {rows: userRows, columns: texts("name", "pool_mode")},
	"LISTS":   {rows: listRows, columns: slices.Concat(texts("list"), integers("items"))},
	"CONFIG":  {rows: configRows, columns: texts("key", "value", "default", "changeable")},
	"VERSION": {rows: versionRows, columns: texts("version")},
}

func poolMode(u sqlstats.User) []byte {
	if u.SessionMode {
		return text("session")
	}
	return text("transaction")
}

// poolRows has one row for each user, with the sessions of all shards: a client belongs to no shard.
func poolRows(set Settings, s sqlstats.Snapshot) (rows []row) {
	for _, u := range s.Users {
		p := s.Sum(func(p sqlstats.Pool) bool { return p.User == u.Name })
		seconds, micros := duration(p.OldestWait)
		rows = append(rows, row{
			text(set.Database), text(u.Name), number(u.Clients - u.Waiting), number(u.Waiting), zero, zero,
			number(p.InUse), zero, zero, number(p.Idle), zero, zero, number(p.Opening), seconds, micros, poolMode(u),
		})
	}
	return rows
}

func totals(s sqlstats.Snapshot) row {
	c := s.Total
	return row{
		number(c.Transactions), number(c.Queries), number(c.Received), number(c.Sent),
		number(c.TransactionTime.Microseconds()), number(c.QueryTime.Microseconds()), number(c.WaitTime.Microseconds()),
	}
}

// averages are per second, except for the microseconds per transaction and per query.
func averages(s sqlstats.Snapshot) row {
	r := s.Recent
	per := func(amount uint64, units float64) []byte {
		if units <= 0 {
			return zero
		}
		return number(uint64(float64(amount) / units))
	}
	micros := func(d time.Duration) uint64 { return uint64(d.Microseconds()) }
	seconds := r.Span.Seconds()
	return row{
		per(r.Transactions, seconds), per(r.Queries, seconds), per(r.Received, seconds), per(r.Sent, seconds),
		per(micros(r.TransactionTime), float64(r.Transactions)), per(micros(r.QueryTime), float64(r.Queries)),
		per(micros(r.WaitTime), seconds),
	}
}

// statRows makes a view of one row: the database's name, and then the values of each part.
func statRows(parts ...func(sqlstats.Snapshot) row) func(Settings, sqlstats.Snapshot) []row {
	return func(set Settings, s sqlstats.Snapshot) []row {
		r := row{text(set.Database)}
		for _, part := range parts {
			r = append(r, part(s)...)
		}
		return []row{r}
	}
}

func totalRows(_ Settings, s sqlstats.Snapshot) (rows []row) {
	names := []string{"xact_count", "query_count", "client_bytes", "server_bytes", "xact_time", "query_time", "wait_time"}
	add := func(prefix string, values row) {
		for i, name := range names {
			rows = append(rows, row{text(prefix + name), values[i]})
		}
	}
	add("total_", totals(s))
	add("avg_", averages(s))
	return rows
}

// The columns ptr and link pair a client with its session. Process ids repeat between shards.
func clientPointer(id uint32) string { return fmt.Sprintf("client:%d", id) }

func sessionPointer(c sqlstats.Connection) string { return fmt.Sprintf("%s:%d", c.Shard, c.ID) }

func clientRows(set Settings, s sqlstats.Snapshot) (rows []row) {
	links := map[uint32]string{}
	for _, session := range s.Sessions {
		if session.Client != nil {
			links[*session.Client] = sessionPointer(session)
		}
	}
	for _, c := range s.Clients {
		l := listing{kind: "C", database: set.Database, state: "active", ptr: clientPointer(c.ID), link: links[c.ID]}
		if !c.WaitingSince.IsZero() {
			l.state, l.wait = "waiting", s.At.Sub(c.WaitingSince)
		}
		rows = append(rows, l.row(c))
	}
	return rows
}

func serverRows(set Settings, s sqlstats.Snapshot) (rows []row) {
	for _, c := range s.Sessions {
		l := listing{kind: "S", database: set.Database + "/" + c.Shard, state: "idle", ptr: sessionPointer(c), pid: c.ID}
		if c.Client != nil {
			l.state, l.link = "active", clientPointer(*c.Client)
		}
		rows = append(rows, l.row(c))
	}
	return rows
}

// listing is the columns that differ in kind between a client and a session.
type listing struct {
	kind, database, state, ptr, link string
	wait                             time.Duration
	pid                              uint32
}

func (l listing) row(c sqlstats.Connection) row {
	stamp := func(t time.Time) []byte {
		if t.IsZero() {
			t = c.Connected
		}
		return text(t.UTC().Format("2006-01-02 15:04:05 MST"))
	}
	host, port := address(c.Remote)
	localHost, localPort := address(c.Local)
	seconds, micros := duration(l.wait)
	tls := ""
	if c.TLS {
		tls = "TLS"
	}
	return row{
		text(l.kind), text(c.User), text(l.database), text(l.state), host, port, localHost, localPort,
		stamp(c.Connected), stamp(c.Used), seconds, micros, zero, text(l.ptr), text(l.link), number(l.pid),
		text(tls), text(c.Application),
	}
}

func address(a net.Addr) (host, port []byte) {
	switch a := a.(type) {
	case *net.TCPAddr:
		return text(a.IP.String()), number(a.Port)
	case *net.UnixAddr:
		return text("unix"), zero
	}
	return text(""), zero
}

// databaseRows has the one database. Its pool_size and max_connections are the sum over the shards.
func databaseRows(set Settings, s sqlstats.Snapshot) []row {
	p := s.Sum(sqlstats.AllPools)
	return []row{{
		text(set.Database), nil, zero, text(set.Database), nil, number(s.SessionLimit), zero, zero, nil,
		number(s.SessionLimit), number(p.InUse + p.Idle + p.Opening), zero, zero,
	}}
}

func userRows(_ Settings, s sqlstats.Snapshot) []row {
	return each.Map(s.Users, func(u sqlstats.User) row { return row{text(u.Name), poolMode(u)} })
}

func listRows(set Settings, s sqlstats.Snapshot) []row {
	clients, _ := s.CountClients()
	p := s.Sum(sqlstats.AllPools)
	list := func(name string, items int) row { return row{text(name), number(items)} }
	return []row{
		list("databases", 1), list("users", len(s.Users)), list("pools", len(s.Users)),
		list("free_clients", max(0, set.MaxClients-clients)), list("used_clients", clients), list("login_clients", 0),
		list("free_servers", p.Idle), list("used_servers", p.InUse+p.Idle),
		list("dns_names", 0), list("dns_zones", 0), list("dns_queries", 0), list("dns_pending", 0),
	}
}

// configRows has the settings that PgBouncer has too, by its names and in its units.
func configRows(set Settings, _ sqlstats.Snapshot) []row {
	host, port, err := net.SplitHostPort(set.Listen)
	if err != nil || host == "unix" {
		host, port = set.Listen, "0"
	}
	setting := func(key, value string) row { return row{text(key), text(value), text(""), text("no")} }
	seconds := func(d time.Duration) string { return strconv.FormatFloat(d.Seconds(), 'f', -1, 64) }
	return []row{
		setting("auth_type", "scram-sha-256"),
		setting("idle_transaction_timeout", seconds(set.IdleTransaction)),
		setting("listen_addr", host),
		setting("listen_port", port),
		setting("max_client_conn", strconv.Itoa(set.MaxClients)),
		setting("max_packet_size", strconv.Itoa(set.MaxMessage)),
		setting("max_prepared_statements", strconv.Itoa(set.MaxStatements)),
		setting("pool_mode", "transaction"),
		setting("query_wait_timeout", seconds(set.QueryWait)),
		setting("stats_period", seconds(sqlstats.Period)),
	}
}

func versionRows(Settings, sqlstats.Snapshot) []row {
	return []row{{text("PgBouncer " + columnsOf + " (emulated by ringside)")}}
}
