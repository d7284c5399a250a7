package propose

import (
	"net/netip"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"ringside/internal/twempool"
	"ringside/sidecar/config"
	"ringside/sidecar/topology"
)

// server is a cache server of a draft.
type server struct {
	config.Cache
	selected int    // the database that its URL names
	variable string // holds its password; empty: it has none
	watchers watchers
	pooled   twempool.Server // as twemproxy hashes it, if it is from a pool
	mode     topology.Mode   // its plain_keys; empty: the default
	found
}

// login is what the text says of how a server is spoken to.
type login struct {
	username, variable string
	tls                bool
}

func (s server) login() login { return login{s.Username, s.variable, s.TLS != nil} }

// urlDatabase matches the end of a URL that names a database. A password cannot match, since the host follows it.
var urlDatabase = regexp.MustCompile(`(?:/|/?\?db=)([0-9]{1,9})$`)

// parseServers reads Options.Redis.
func (d *draft) parseServers() error {
	for _, flag := range d.Redis {
		value, _, err := d.fromEnvironment("--redis", flag)
		if err != nil {
			return err
		}
		texts := []string{value}
		if !strings.ContainsAny(value, "@=") { // a password may have a comma
			texts = strings.Split(value, ",")
		}
		for _, text := range texts {
			s, err := parseServer(text)
			if err != nil {
				return err
			}
			d.servers = append(d.servers, s)
		}
	}
	return nil
}

func parseServer(text string) (s server, err error) {
	text = strings.TrimSpace(text)
	if m := urlDatabase.FindStringSubmatch(text); m != nil && !strings.HasSuffix(text, "/"+m[0]) {
		s.selected, _ = strconv.Atoi(m[1]) // at most nine digits
		text = strings.TrimSuffix(text, m[0])
	}
	if s.Cache, err = config.ParseCacheAddress(text); err != nil {
		return s, inputErrorf("--redis %w", err)
	}
	if s.selected >= topology.Databases {
		return s, inputErrorf("--redis names database %d of %s, and ringside serves the databases 0 to %d: move its "+
			"keys to one of those", s.selected, s.Addr, topology.Databases-1)
	}
	return s, nil
}

// prepareServers refuses an address that is given twice, names the servers and puts their passwords into variables.
func (d *draft) prepareServers() error {
	for i, s := range d.servers {
		if slices.ContainsFunc(d.servers[:i], func(earlier server) bool { return earlier.Addr == s.Addr }) {
			return inputErrorf("the server %s is given twice: name each server once, whichever of its databases you use",
				s.Addr)
		}
	}
	nameServers(d.servers, func(s server) string { return s.Name })
	anyPassword := slices.ContainsFunc(d.servers, server.hasPassword)
	shared := !slices.ContainsFunc(d.servers, func(s server) bool { return s.Password != d.servers[0].Password })
	for i := range d.servers {
		s := &d.servers[i]
		if !anyPassword { // in the environment, other users of the machine cannot see it
			s.Password = config.Secret(d.getenv(cachePasswordVariable))
		}
		switch {
		case s.Password == "" && s.Username != "":
			return inputErrorf("the user %s of %s has no password: write it into the URL, or set %s",
				s.Username, s.Addr, cachePasswordVariable)
		case s.Password == "":
			continue
		case shared:
			s.variable = cachePasswordVariable
		default:
			s.variable = cachePasswordVariable + "_" + strconv.Itoa(i+1)
		}
		d.refer(variable{s.variable, string(s.Password), "the password of Redis at " + s.Addr})
	}
	if !slices.ContainsFunc(d.servers, func(s server) bool { return s.login() != d.servers[0].login() }) {
		d.common = d.servers[0].login()
	}
	return nil
}

// nameServers gives each server the name that it wants, if that is valid and free, and the others c1, c2 and so on.
func nameServers(servers []server, wanted func(server) string) {
	names := make([]string, len(servers))
	for i, s := range servers {
		if name := wanted(s); config.CheckName(name) == nil && !slices.Contains(names, name) {
			names[i] = name
		}
	}
	for i := range servers {
		for n := 1; names[i] == ""; n++ {
			if name := "c" + strconv.Itoa(n); !slices.Contains(names, name) {
				names[i] = name
			}
		}
		servers[i].Name = names[i]
	}
}

// warnOfDatabases explains the databases other than 0 that the URLs name or that hold keys.
func (d *draft) warnOfDatabases() {
	selected := map[int]bool{}
	holders := map[int][]string{}
	var numbers []int
	for _, s := range d.servers {
		selected[s.selected], numbers = true, append(numbers, s.selected)
		for n := range s.keys {
			holders[n], numbers = append(holders[n], s.Name), append(numbers, n)
		}
	}
	slices.Sort(numbers)
	for _, n := range slices.Compact(numbers) {
		switch {
		case n == 0, d.pool != nil && n == d.pool.database:
		case n >= topology.Databases:
			d.warnf("database %d holds keys, and ringside serves the databases 0 to %d only: they stay where they are",
				n, topology.Databases-1)
		case len(holders[n]) > 1:
			d.warnf("database %d holds keys on %s, and ringside serves each database but 0 from one server: choose it "+
				"with `ringside database move %[1]d --to NAME`; clients cannot read the keys on the others",
				n, strings.Join(holders[n], ", "))
		case selected[n]:
			d.warnf("a URL names database %d, and ringside serves all databases of a server: the application keeps its "+
				"database number, as in %s/%[1]d. Rows are visible in database 0 only", n, d.clientURL())
		}
	}
}

// clientURL is where the application reaches the sidecar.
func (d *draft) clientURL() string {
	if path, ok := strings.CutPrefix(d.Listen, "unix:"); ok {
		return "unix://" + path
	}
	return "redis://" + d.clientAddr()
}

// clientAddr is Listen as a client on this machine dials it.
func (d *draft) clientAddr() string {
	if addr, err := netip.ParseAddrPort(d.Listen); err == nil && addr.Addr().IsUnspecified() {
		return freeLoopback(int(addr.Port()), nil)
	}
	return d.Listen
}

// hasKeys reports whether a server holds keys in any database.
func (d *draft) hasKeys() bool {
	return slices.ContainsFunc(d.servers, func(s server) bool { return len(s.keys) > 0 })
}

// needsAdoption reports whether keys that will be in the spread database lie by another hash than ringside's.
func (d *draft) needsAdoption() bool {
	return len(d.servers) > 1 && !d.placesLikePool() && slices.ContainsFunc(d.servers, func(s server) bool {
		return s.keys[d.spreadDatabase()] > 0 && !isMarked(s)
	})
}

// spreadDatabase is the database whose keys the application will find in the sidecar's database 0.
func (d *draft) spreadDatabase() int {
	if d.pool != nil && len(d.servers) > 1 {
		return d.pool.database
	}
	return 0
}
