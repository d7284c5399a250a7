package propose

import (
	"bytes"
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"

	"ringside/internal/display"
	"ringside/sidecar/topology"
)

// This file writes a draft as YAML. It is pure.

// width is where comments are wrapped.
const width = 118

// page is YAML in the making.
type page struct{ bytes.Buffer }

func (p *page) linef(format string, args ...any) { fmt.Fprintf(p, format+"\n", args...) }

// comment writes text as comment lines. Names in it may come from a server, and cannot end the comment.
func (p *page) comment(indent, text string) {
	line := indent + "#"
	for i, word := range strings.Fields(printable(text)) {
		if i > 0 && len(line)+1+len(word) > width {
			p.linef("%s", line)
			line = indent + "#"
		}
		line += " " + word
	}
	p.linef("%s", line)
}

// section begins a paragraph with a comment.
func (p *page) section(text string) {
	p.linef("")
	p.comment("", text)
}

// printable replaces what would break a line, or mean something to a terminal.
func printable(text string) string {
	return strings.Map(func(r rune) rune {
		if !unicode.IsPrint(r) {
			return '?'
		}
		return r
	}, text)
}

// quote returns a scalar that package config reads as this very text.
func quote(text string) string { return strconv.Quote(escape(text)) }

// escape keeps package config from taking a part of the text for a variable.
func escape(text string) string { return strings.ReplaceAll(text, "${", "$${") }

// word is quote for names, which stay bare unless YAML would read them as something else than text.
func word(text string) string {
	if bareWord.MatchString(text) && !slices.Contains([]string{"null", "true", "false"}, strings.ToLower(text)) {
		return text
	}
	return quote(text)
}

var bareWord = regexp.MustCompile(`^[A-Za-z][\w.-]*$`)

// reference returns a scalar that stands for an environment variable.
func reference(name string) string { return `"${` + name + `}"` }

func (d *draft) render() []byte {
	var p page
	p.comment("", "Proposed by `ringside init`. docs/ringside.yaml lists every key with its default.")
	for _, warning := range d.warnings {
		p.linef("#")
		p.comment("", "Warning: "+warning+".")
	}
	d.renderSidecar(&p)
	d.renderServers(&p)
	d.renderPlacement(&p)
	if d.database != nil {
		d.database.render(&p)
	}
	return p.Bytes()
}

func (d *draft) renderSidecar(p *page) {
	if d.Name != "" {
		p.linef("\nname: %s", word(d.Name))
	}
	if d.DataDir != "" || d.stateDir != "" {
		p.section("Where the sidecar stores the cluster's topology. A relative path starts at this file's directory.")
		if d.DataDir != "" {
			p.linef("data_dir: %s", quote(d.DataDir))
		} else {
			p.linef("data_dir: %s", d.stateDir)
		}
	}

	p.section("The application connects here, as it did to Redis.")
	p.linef("redis:\n  listen: %s", quote(d.Listen))
	if d.ownPassword != "" {
		p.comment("  ", "Clients reach the rows of the keyspaces with this. The default is random: keep it secret.")
		p.linef("  password: %s", withDefault(d.password, d.ownPassword))
	} else if d.password != "" {
		p.linef("  password: %s", reference(d.password))
	}
	if d.pool != nil && d.pool.socketMode != "" {
		p.linef("  socket_mode: %s", quote(strings.TrimSpace(d.pool.socketMode)))
	}
	if d.pool != nil && d.pool.maxClients > 0 {
		p.linef("  max_clients: %d  # client_connections of twemproxy", d.pool.maxClients)
	}

	p.section("`ringside status` and the other commands connect here. The ring page is /ring.")
	p.linef("admin:\n  listen: %s", quote(d.Admin))
	if d.getenv(tokenVariable) != "" {
		p.linef("  token: %s", reference(tokenVariable))
	} else if d.token != "" {
		p.comment("  ", "Commands that change the cluster read this with -c FILE. The default is random: keep it secret.")
		p.linef("  token: %s", withDefault(tokenVariable, d.token))
	}

	p.section("Other sidecars connect here. Those on other machines need an address that they reach, `join` and `keys`.")
	p.linef("gossip:\n  listen: %s", quote(d.Gossip))
	if len(d.Join) > 0 {
		p.linef("  join:")
	}
	for _, seed := range d.Join {
		p.linef("    - %s", quote(seed))
	}
	if d.getenv(gossipKeyVariable) != "" {
		p.linef("  keys: [%s]", reference(gossipKeyVariable))
	}

	if d.pool != nil {
		d.renderTimeout(p)
	}
}

// The range of limits.reply_timeout.
const (
	shortestReplyTimeout = 100 * time.Millisecond
	longestReplyTimeout  = 10 * time.Minute
)

// renderTimeout has commands fail when they would with the pool.
func (d *draft) renderTimeout(p *page) {
	switch {
	case d.pool.timeout > 0:
		p.section("The timeout of twemproxy: a command gets an error when its cache server has owed a reply for so long.")
		p.linef("limits:\n  reply_timeout: %v", min(max(d.pool.timeout, shortestReplyTimeout), longestReplyTimeout))
		p.linef("when_cache_unreachable: error")
	case d.database == nil: // reads of rows go to their shards only after the timeout
		p.section("twemproxy has no timeout, and this is the longest one.")
		p.linef("limits:\n  reply_timeout: %v", longestReplyTimeout)
	}
}

func (d *draft) renderServers(p *page) {
	p.section("The Redis servers. The list counts at the first start; later, use `ringside cache add` and `cache remove`.")
	if d.needsAdoption() {
		p.comment("", "Their keys lie by another hash than ringside's, so clients will miss most of them until "+
			"`ringside cache adopt` has carried each to the server that owns it.")
	}
	p.linef("caches:")
	for _, s := range d.servers {
		p.linef("  - name: %s", word(s.Name))
		remark := ""
		if keys := s.keyCount(); keys > 0 {
			remark = "  # holds " + display.Count(keys, "key")
		}
		if s.watchers.Master != "" {
			s.watchers.render(p, remark)
		} else {
			p.linef("    addr: %s%s", quote(s.Addr), remark)
		}
		if s.Weight != 1 {
			p.linef("    weight: %d", s.Weight)
		}
		if s.mode != d.commonMode() {
			p.linef("    plain_keys: %s", s.mode)
		}
		if d.common == (login{}) {
			s.login().render(p, "    ")
		}
	}
	if d.common != (login{}) {
		p.section("For these servers, and for those that are added later.")
		p.linef("default_cache:")
		d.common.render(p, "  ")
	}
	switch d.commonMode() {
	case topology.Keep:
		p.section("ringside never empties these servers. While one is unreachable, its keys give an error rather than a miss.")
		p.linef("plain_keys: keep")
	case topology.Disposable:
		p.section("auto_eject_hosts of twemproxy: the others take over the keys of a dead server. It is emptied " +
			"when it returns.")
		p.linef("plain_keys: disposable")
	}
	if d.whole {
		p.section("Database 0 stays whole, so transactions and scripts may use any keys together, as on Redis itself.")
		p.linef("databases:\n  - { number: 0, server: %s }", word(d.servers[0].Name))
	} else if len(d.servers) > 1 {
		together := "a transaction or a script"
		if d.split {
			together = "a script or with WATCH"
		}
		p.section("Database 0 is spread over the servers: keys that are used together in " + together + " need " +
			"the same {tag}, or get CROSSSLOT. The databases 1 to 15 are whole (docs/guides/redis.md).")
	}
	if d.split {
		p.section("These servers evict keys, so they are taken for a cache. A MULTI without WATCH may span them, " +
			"as the batches of cache libraries do. Only each server's part of it is atomic.")
		p.linef("split_transactions: true")
	}
}

func (l login) render(p *page, indent string) {
	if l.username != "" {
		p.linef("%susername: %s", indent, quote(l.username))
	}
	if l.variable != "" {
		p.linef("%spassword: %s", indent, reference(l.variable))
	}
	if l.tls {
		p.linef("%stls: {}", indent)
	}
}

func (db *database) render(p *page) {
	if db.cluster != nil {
		p.section("The database holds the catalog of the cluster that the sidecar joins.")
	} else {
		p.section("The database is the only shard, and holds the cluster's catalog. The first start creates the " +
			"schema ringside in it: `ringside doctor` lists all that is installed, and `ringside uninstall` takes " +
			"it out.")
	}
	p.linef("catalog:\n  dsn: %s", db.scalar)
	p.linef("shards:\n  - name: %s\n    dsn: %s", word(db.shardName()), db.scalar)
	p.linef("    max_connections: %d  # for all sidecars together", cmp.Or(db.sessions, 1))
	p.section("While the sidecar cannot reach a shard, reads of its rows fail, so none is stale. `serve` keeps cached " +
		"rows readable while a shard is down, and risks stale reads when the network splits (docs/design/consistency.md).")
	p.linef("when_shard_unreachable: refuse")
	if db.app != nil {
		db.renderSQL(p)
		return
	}
	ttl := longTTL
	if db.unfollowed != "" {
		ttl = shortTTL
		p.section("Changes that other programs make are not followed (see the warning above), which is why each ttl is " +
			"short. Once that is fixed, remove this line, and raise each ttl to " + longTTL + " or so.")
		p.linef("invalidation: off")
	}
	db.renderEndpoint(p)
	db.renderKeyspaces(p, ttl)
	db.renderUnfit(p)
}

// renderEndpoint leaves the endpoint off, since it changes the tables and needs the password of the application's role.
func (db *database) renderEndpoint(p *page) {
	p.section("With this section the application can send its SQL through the sidecar too (docs/guides/sql.md). It adds " +
		"triggers to the tables of the keyspaces, also with `sharded: false`. Each user is a role of the database.")
	p.linef("# postgres:\n#   listen: \"127.0.0.1:6432\"")
	p.linef("#   users: [{ name: %s, password: %s }]", word(db.role), reference(db.passwordVariable))
}

func (db *database) renderKeyspaces(p *page, ttl string) {
	p.section("A key that matches a pattern IS A ROW of the table. GET reads the row and caches it, SET and HSET write " +
		"it to the table, and DEL DELETES THE ROW FROM THE TABLE. Keys of that form in Redis are hidden. `ringside init " +
		"--keyspace TABLE` enables a keyspace, and so does removing the # before it and before `keyspaces:`. Enable " +
		"none whose keys the application uses for a cache of its own. Without redis.password, every client of the " +
		"Redis port reaches the rows.")
	p.comment("", "`sharded: false` adds no index or column to a table, and triggers only if cascades reach it.")
	if slices.ContainsFunc(db.tables, table.enabled) {
		p.linef("keyspaces:")
	} else {
		p.linef("# keyspaces:")
	}
	entry := func(t table) string {
		placement := "sharded: false"
		if t.shardBy != "" {
			placement = "shard_by: " + word(t.shardBy)
		}
		return fmt.Sprintf("- { name: %s, pattern: %s, table: %s, %s, ttl: %s }",
			word(t.name), quote(t.pattern()), word(t.table), placement, ttl)
	}
	for _, t := range db.tables {
		if t.unfit != "" {
			continue
		}
		if t.limited != "" {
			p.comment("  ", "Not advised for "+t.table+": "+t.limited+".")
		}
		if t.collision != "" {
			p.comment("  ", t.collision+". The next pattern has another prefix.")
		}
		line := entry(t)
		if !t.enabled() {
			line = "# " + line
		}
		if t.readOnly {
			line += "  # the role may not write all of it"
		}
		p.linef("  %s", line)
	}
}

func (db *database) renderUnfit(p *page) {
	if slices.ContainsFunc(db.tables, func(t table) bool { return t.unfit != "" }) {
		p.section("These tables cannot have a keyspace:")
	}
	for _, t := range db.tables {
		if t.unfit != "" {
			p.comment("", "* "+t.table+": "+t.unfit+".")
		}
	}
	if db.unexamined > 0 {
		p.section(fmt.Sprintf("%d tables were examined, and %d more were not.", len(db.tables), db.unexamined))
	}
}
