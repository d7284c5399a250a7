package propose

import (
	"context"
	"crypto/rand"
	"fmt"
	"hash/crc32"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"ringside/internal/deployment"
	"ringside/internal/display"
	"ringside/internal/each"
	"ringside/shard/keyspace"
	"ringside/sidecar/config"
)

// Sources are what init looks at besides Options.Redis. Each may be empty.
type Sources struct {
	Postgres  string // a DSN, or env:NAME
	Twemproxy string // the path of its configuration, in place of Options.Redis
	Pool      string // in that file
	// SQL says that the application sends its SQL through the sidecar, to SQLListen unless that is empty.
	SQL       bool
	SQLListen string
	// Keyspaces are the tables whose rows the Redis port is to serve, each "name" or "schema.name".
	Keyspaces []string
}

// Proposal is the outcome of Init.
type Proposal struct {
	Text     []byte   // the configuration file
	Secret   bool     // it has a token or a password
	File     string   // a name for it
	Summary  string   // what was found
	Warnings []string // Text has them too
	Steps    []Step   // from saving Text as File to a first read
}

// Step is something for the user to do.
type Step struct {
	Command string // for the shell; empty: Why says what to do
	Why     string
}

// Init looks at the servers and proposes a configuration for them. The error is an InputError if no server was asked.
func Init(ctx context.Context, o Options, from Sources, getenv func(string) string) (*Proposal, error) {
	d := &draft{Options: o, getenv: getenv, token: rand.Text()}
	if err := d.parseSources(from); err != nil {
		return nil, err
	}
	dep, err := d.deployment()
	if err != nil {
		return nil, err
	}
	if err := d.surveyPrimaries(ctx, dep); err != nil {
		return nil, err
	}
	if d.pool != nil {
		if err := d.warnOfPool(); err != nil {
			return nil, err
		}
	}
	if d.database != nil {
		if err := d.surveyDatabase(ctx, dep); err != nil {
			return nil, err
		}
	}
	d.placeKeys()
	d.chooseModes()
	d.split = d.allEvictFreely()
	if err := d.findCopy(ctx); err != nil {
		return nil, err
	}
	if err := d.findRing(ctx); err != nil {
		return nil, err
	}
	d.warnOfCluster()
	d.warnOfDatabases()
	d.warnOfServers()
	if _, err := d.load(); err != nil {
		return nil, err
	}
	warnings := each.Map(d.warnings, printable)
	return &Proposal{
		Text: d.render(), File: d.fileName(), Summary: d.summary(), Warnings: warnings, Steps: d.steps(),
		Secret: getenv(tokenVariable) == "" || d.ownPassword != "" || d.app() != nil && d.app().madePassword,
	}, nil
}

// parseSources fills the draft with all that needs no server.
func (d *draft) parseSources(from Sources) (err error) {
	switch {
	case from.SQL && from.Postgres == "":
		return inputErrorf("--sql needs the application's database: add --postgres DSN")
	case from.SQLListen != "" && !from.SQL:
		return inputErrorf("--sql-listen is the address of the SQL port: add --sql")
	case len(from.Keyspaces) > 0 && from.Postgres == "":
		return inputErrorf("--keyspace names a table of the application's database: add --postgres DSN")
	case len(from.Keyspaces) > 0 && from.SQL:
		return inputErrorf("--sql caches results in place of keyspaces: leave out --keyspace or --sql")
	case from.Twemproxy != "" && len(d.Redis) > 0:
		return inputErrorf("--from-twemproxy takes the servers from the file: leave out --redis")
	case from.Twemproxy != "":
		err = d.readPool(from.Twemproxy, from.Pool)
	case from.Pool != "":
		return inputErrorf("--pool names a pool of twemproxy: add --from-twemproxy FILE")
	case len(d.Redis) == 0:
		return inputErrorf("name the Redis servers with --redis URL, or with --from-twemproxy FILE")
	default:
		err = d.parseServers()
	}
	if err != nil {
		return err
	}
	if err := d.prepareServers(); err != nil {
		return err
	}
	if from.Postgres != "" {
		if err := d.parseDatabase(from.Postgres); err != nil {
			return err
		}
		d.database.asked = from.Keyspaces
	}
	if from.SQL {
		if err := d.parseSQL(from.SQLListen); err != nil {
			return err
		}
	}
	if d.DataDir != "" { // the file may be saved anywhere
		if d.DataDir, err = filepath.Abs(d.DataDir); err != nil {
			return err
		}
	}
	// A stored topology goes before the file, so a proposal for other servers must not find this one's.
	d.stateDir = `"${STATE_DIRECTORY:-ringside-` + d.digest() + `}"`
	d.keepPassword()
	if err := d.chooseListeners(); err != nil {
		return err
	}
	if len(from.Keyspaces) > 0 && d.password == "" { // PostgreSQL shows no row without a login either
		d.password, d.ownPassword = passwordVariable, rand.Text()
	}
	return nil
}

func (d *draft) readPool(path, name string) error {
	text, err := os.ReadFile(path)
	if err != nil {
		return inputErrorf("--from-twemproxy: %w", err)
	}
	p, err := parsePool(text, name)
	if err != nil {
		return inputErrorf("%s: %w", path, err)
	}
	d.takePool(p)
	return nil
}

// digest tells drafts for different servers, or for different sidecars of one machine, apart.
func (d *draft) digest() string {
	parts := append(d.addresses(), d.Listen)
	if d.database != nil {
		parts = append(parts, config.DSN(d.database.dsn).Bare())
	}
	return fmt.Sprintf("%08x", crc32.ChecksumIEEE([]byte(strings.Join(parts, " "))))
}

// addresses returns those of the cache servers, sorted.
func (d *draft) addresses() []string {
	addrs := each.Map(d.servers, func(s server) string { return s.Addr })
	slices.Sort(addrs)
	return addrs
}

func (d *draft) deployment() (*deployment.Deployment, error) {
	cfg, err := d.load()
	if err != nil {
		return nil, err
	}
	return deployment.New(cfg)
}

// warnOfServers names what limits a server that can be used.
func (d *draft) warnOfServers() {
	for _, s := range d.servers {
		if lacks := s.facts.Lacks(); lacks != "" {
			d.warnf("the Redis server at %s is limited: %s", s.Addr, lacks)
		}
		if d.isForeign(s) {
			d.warnf("the Redis server at %s has the marker of another ringside cluster, such as an earlier "+
				"`serve --redis`, and is not used until you claim it. Stop that cluster's sidecars first", s.Addr)
		}
	}
	if d.hadOtherRing() {
		d.warnf("%s. If that cluster runs, use its file. If not, run `ringside cache adopt` after the start", otherRing)
	}
}

func (d *draft) summary() string {
	var keys, first int64
	for _, s := range d.servers {
		keys, first = keys+s.keyCount(), first+s.keys[0]
	}
	text := fmt.Sprintf("Found %s with %s", display.Count(len(d.servers), "Redis server"), display.Count(keys, "key"))
	if first < keys {
		text += fmt.Sprintf(" (%d in database 0)", first)
	}
	if db := d.database; d.isCopy() {
		text += ", and a copy of a cluster's database"
	} else if d.app() != nil {
		text += fmt.Sprintf(", and %s, %d of them to be cached",
			display.Count(db.app.cacheable+len(db.app.passed), "table"), db.cachedFromStart())
	} else if db != nil {
		text += fmt.Sprintf(", and %s, %d of them with a keyspace",
			display.Count(len(db.tables)+db.unexamined, "table"), len(each.Filter(db.tables, table.enabled)))
	}
	return text + ". Nothing was changed."
}

func (d *draft) steps() []Step {
	var steps []Step
	add := func(command, why string) { steps = append(steps, Step{command, why}) }
	for _, v := range d.variables {
		if v.value == "" || d.getenv(v.name) != v.value {
			add("export "+v.name+"=...", printable(v.what))
		}
	}
	adopt := d.needsAdoption() || d.hadOtherRing()
	if d.database != nil && slices.ContainsFunc(d.database.tables, table.enabled) {
		add("", "Read the keyspaces in the file: SET of such a key writes a row, and DEL deletes it.")
	} else if d.database != nil && len(compileAll(d.database.tables)) > 0 {
		add("", "To reach a table's rows as keys, repeat this command with --keyspace TABLE.")
	}
	steps = append(steps, d.preparationSteps()...)
	if d.isCopy() {
		add(d.command("cluster", "fork"), "makes the copy a cluster of its own")
	}
	add(d.command("doctor"), "what will be installed, and what is missing")
	if d.pool != nil && !d.sharesWithPool() {
		add("", "Stop the application's traffic, then twemproxy.")
	} else if adopt {
		add("", "Stop the application's traffic.")
	}
	if n := d.spreadDatabase(); n != 0 {
		add("", fmt.Sprintf("Run SWAPDB 0 %d on each Redis server.", n))
	}
	add(d.command("serve"), "keeps running")
	for _, s := range d.servers {
		if d.isForeign(s) {
			add(d.command("cache", "claim", s.Name), "keeps its keys")
		}
	}
	if adopt {
		add(d.command("cache", "adopt"), "the keys lie by another hash: this carries each to its owner")
	}
	add(d.command("status"), "")
	if d.app() != nil {
		return append(steps, d.sqlSteps()...)
	}
	if host, port, err := net.SplitHostPort(d.clientAddr()); err == nil && host != "unix" {
		cli := "redis-cli"
		if d.ownPassword != "" {
			cli += " --askpass"
		} else if d.password != "" {
			cli = `REDISCLI_AUTH="$` + d.password + `" ` + cli
		}
		if key := d.database.exampleKey(); key != "" {
			add(cli+" "+display.ShellLine("-h", host, "-p", port, "GET", key), "a row, if the table has that one")
		}
	}
	target := d.clientURL()
	if d.ownPassword != "" {
		target += ", with the password under redis in the file"
	} else if d.password != "" {
		target += ", with the password in " + d.password
	}
	add("", "Point the application at "+target+".")
	if d.sharesWithPool() {
		add("", "Switch pod by pod, or back: both proxies find every key. Then stop the last twemproxy.")
	}
	if d.placesLikePool() {
		add(d.command("cache", "adopt"), "moves the keys onto the ring, under traffic; there is no way back then")
	}
	return steps
}

// preparationSteps let PostgreSQL's changes be followed. They have nothing that only more shards need.
func (d *draft) preparationSteps() []Step {
	db := d.database
	if db == nil || db.cluster != nil || db.unfollowed == "" || db.walCure() == "" {
		return nil
	}
	script := deployment.ScriptCommand(d.fileName(), db.host, db.port)
	steps := []Step{{script, "settings and grants, or what to ask for"}}
	if db.server.WALLevel != "logical" {
		steps = append(steps, Step{Why: "Restart PostgreSQL."})
	}
	if db.app == nil {
		steps = append(steps, Step{Why: "Repeat this command for a file that follows direct writes."})
	}
	return steps
}

// command returns a command that reads the saved text.
func (d *draft) command(words ...string) string {
	return display.Command(append(words, "-c", d.fileName())...)
}

// exampleKey returns a key that probably names a row, or "". db may be nil.
func (db *database) exampleKey() string {
	if db == nil {
		return ""
	}
	for _, t := range db.tables {
		if t.enabled() && len(t.fields) == 1 && t.fields[0].Type == keyspace.Int {
			return t.prefix + "1"
		}
	}
	return ""
}
