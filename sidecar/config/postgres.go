package config

import (
	"bytes"
	"cmp"
	"crypto/tls"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"ringside/internal/cachepolicy"
	"ringside/sidecar/config/internal/section"
)

// Postgres is the SQL endpoint.
type Postgres = section.Postgres

// PostgresUser is a role that clients log in as, and the sidecar in turn on the shards.
type PostgresUser = section.PostgresUser

// ServerTLS names the PEM files of a listener's certificate. Paths are as in TLS.
type ServerTLS = section.ServerTLS

func setPostgresDefaults(p *Postgres) {
	p.Listen, p.SocketMode = "127.0.0.1:"+postgresPort, ownerOnly
	p.MaxClients, p.MaxWaiting, p.MaxMessage, p.MaxStatements = 10000, 10000, 64*mib, 10000
	p.QueryWait, p.IdleTransaction, p.MaxMemory = 3*time.Second, 5*time.Minute, 256*mib
	p.ResultTTL, p.ResultRate, p.MaxOtherClients = cachepolicy.DefaultResultTTL, 512<<10, 32
	p.ConsistentReads = true
}

func setUserDefaults(u *PostgresUser) { u.PoolMode = "transaction" }

func certificateRenewed(before, next *Postgres) bool {
	a, b := before.Certificate(), next.Certificate()
	return a != nil && b != nil && !slices.EqualFunc(a.Certificate, b.Certificate, bytes.Equal)
}

// socketName matches the name under which PostgreSQL's clients look for a socket in the directory that they are given.
var socketName = regexp.MustCompile(`^\.s\.PGSQL\.[0-9]+$`)

func (c *Config) completePostgres(d *decoder) {
	p := c.Postgres
	if p == nil {
		return
	}
	if !d.has("postgres.database") && len(c.Shards) > 0 {
		p.Database = databaseOf(c.Shards[0].DSN)
	}
	if p.TLS != nil {
		p.TLS.Cert, p.TLS.Key = d.relative(p.TLS.Cert), d.relative(p.TLS.Key)
	}
	path, ok := strings.CutPrefix(p.Listen, unixPrefix)
	if !ok || socketName.MatchString(filepath.Base(path)) {
		return
	}
	const name = ".s.PGSQL." + postgresPort
	if info, err := os.Stat(path); strings.HasSuffix(path, "/") || err == nil && info.IsDir() {
		p.Listen = unixPrefix + filepath.Join(path, name)
	} else if filepath.IsAbs(path) {
		d.doubts["postgres.listen"] = "psql and most drivers find only a socket named like " + name +
			": end the path with that name, or with / if it is a directory"
	}
}

// databaseOf returns the database that a connection string names, or "".
func databaseOf(dsn DSN) string {
	if uriScheme.MatchString(string(dsn)) {
		u, err := parseURI(string(dsn))
		if err != nil || isAmbiguous(dsn) { // its path may be the end of the password
			return ""
		}
		return cmp.Or(dsn.setting("dbname"), strings.TrimPrefix(u.Path, "/"))
	}
	return dsn.setting("dbname")
}

// checkPostgres runs after checkListens, which makes the address numeric.
func (c *Config) checkPostgres(d *decoder) {
	p := c.Postgres
	if p == nil || d.failed["postgres"] {
		return
	}
	if len(c.Shards) == 0 && !d.failed["shards"] {
		d.fault("postgres", "postgres needs shards, which run its statements: list them under shards")
	}
	if d.has("postgres.database") || len(c.Shards) > 0 && c.Shards[0].DSN != "" {
		checkDatabaseName(d, p.Database)
	}
	checkSocketMode(d, "postgres", p.SocketMode, p.Listen)
	switch unix := strings.HasPrefix(p.Listen, unixPrefix); {
	case p.TLS == nil && p.Exposed() && !d.failed["postgres.tls"]:
		const cure = "set postgres.tls, or listen on 127.0.0.1"
		d.fault("postgres.listen", "postgres.listen %s can be reached from other machines: %s", p.Listen, cure)
	case unix && p.Listen == c.Redis.Listen:
		d.fault("postgres.listen", "postgres.listen %s is taken by redis.listen", p.Listen)
	case unix && p.TLS != nil:
		d.fault("postgres.tls", "postgres.tls is for TCP, since clients use no TLS on a Unix socket: remove the key")
	case p.TLS != nil:
		loadCertificate(d, "postgres.tls", p.TLS)
	}
	checkPostgresUsers(d, p)
	checkCachedTables(d, p)
	checkRange(d, "postgres.max_clients", p.MaxClients, 1, maxClients)
	checkRange(d, "postgres.max_other_clients", p.MaxOtherClients, 0, maxClients)
	checkRange(d, "postgres.max_waiting", p.MaxWaiting, 1, maxClients)
	checkRange(d, "postgres.query_wait", p.QueryWait, time.Millisecond, time.Hour)
	if p.LockWait != 0 {
		checkRange(d, "postgres.lock_wait", p.LockWait, time.Millisecond, time.Hour)
	}
	checkRange(d, "postgres.max_message", p.MaxMessage, kib, gib)
	if !d.has("postgres.max_memory") { // any message that is allowed must fit
		p.MaxMemory = max(p.MaxMemory, 4*min(p.MaxMessage, gib))
	}
	checkRange(d, "postgres.max_memory", p.MaxMemory, mib, 1024*gib)
	checkRange(d, "postgres.max_statements", p.MaxStatements, 1, 1_000_000)
	checkRange(d, "postgres.result_ttl", p.ResultTTL, time.Second, 24*time.Hour)
	checkRange(d, "postgres.result_rate", p.ResultRate, 16<<10, 1024*mib)
	if idle := p.IdleTransaction; idle != 0 && (idle < minIdleTransaction || idle > maxIdleTransaction) {
		const path = "postgres.idle_transaction"
		d.fault(path, "%s must be 0s, which is no limit, or from %v to %v", path, minIdleTransaction, maxIdleTransaction)
	}
}

const (
	minIdleTransaction = 100 * time.Millisecond
	maxIdleTransaction = 7 * 24 * time.Hour
	maxIdentifier      = 63 // bytes; PostgreSQL cuts off the rest
)

func checkIdentifier(d *decoder, path, name string) {
	switch {
	case name == "":
		d.fault(path, "%s is missing", path)
	case len(name) > maxIdentifier || strings.ContainsRune(name, 0):
		d.fault(path, "%s is %q: a name in PostgreSQL has at most %d bytes, and no NUL", path, name, maxIdentifier)
	}
}

func checkDatabaseName(d *decoder, name string) {
	const path = "postgres.database"
	switch {
	case name == "pgbouncer":
		d.fault(path, "%s is %q, the name under which SHOW POOLS is answered: choose another", path, name)
	case strings.Contains(name, "/"):
		d.fault(path, "%s is %q: it cannot have a /, after which clients name a shard", path, name)
	default:
		checkIdentifier(d, path, name)
	}
}

func checkCachedTables(d *decoder, p *Postgres) {
	for i, name := range p.CachedTables {
		path := fmt.Sprintf("postgres.cached_tables[%d]", i)
		parts := strings.Split(name, ".")
		if !d.failed[path] && (len(parts) > 2 || slices.Contains(parts, "") || strings.ContainsAny(name, "*\x00")) {
			d.fault(path, "%s is %q: give one table, as name or schema.name", path, name)
		}
	}
}

// verifier matches what PostgreSQL stores of a password, and what PgBouncer's auth_file may hold in its place.
var verifier = regexp.MustCompile(`^SCRAM-SHA-256\$[0-9]+:\S+\$\S+:\S+$|^md5[0-9a-f]{32}$`)

func checkPostgresUsers(d *decoder, p *Postgres) {
	if len(p.Users) == 0 {
		d.fault("postgres.users", "postgres.users is missing: list the roles that may log in, each with name and password")
	}
	names := unique{d, map[string]string{}}
	for i, u := range p.Users {
		path := fmt.Sprintf("postgres.users[%d]", i)
		if d.failed[path] {
			continue
		}
		checkIdentifier(d, path+".name", u.Name)
		names.add(path+".name", u.Name, false)
		switch at := path + ".password"; {
		case u.Password == "":
			d.fault(at, "%s is missing", at)
		case verifier.MatchString(string(u.Password)):
			d.fault(at, "%s is a hash: give the password itself, as clients type it", at)
		}
		if at := path + ".server_password"; verifier.MatchString(string(u.ServerPassword)) {
			d.fault(at, "%s is a hash: give the password itself, with which the sidecar logs in to the shards", at)
		}
		checkChoice(d, path+".pool_mode", u.PoolMode, "transaction", "session")
	}
}

// loadCertificate reads the files, so that check-config and a reload find their faults before a client does.
func loadCertificate(d *decoder, path string, t *ServerTLS) {
	if d.failed[path] {
		return
	}
	read := func(key, file string) []byte {
		at := path + "." + key
		if file == "" {
			d.fault(at, "%s is missing", at)
			return nil
		}
		if strings.Contains(file, "-----BEGIN") { // the error of opening it would print a private key
			d.fault(at, "%s must be the path of a PEM file, not what the file holds", at)
			return nil
		}
		pem, err := readFile(file, maxFile)
		if err != nil {
			d.fault(at, "%s: %v", at, err)
		}
		d.sources.note(file, pem)
		return pem
	}
	cert, key := read("cert", t.Cert), read("key", t.Key)
	if cert == nil || key == nil {
		return
	}
	pair, err := tls.X509KeyPair(cert, key)
	if err != nil {
		d.fault(path, "%s needs a certificate and its private key, both as PEM and without a passphrase: %s", path,
			strings.TrimPrefix(err.Error(), "tls: "))
		return
	}
	section.SetCertificate(t, &pair)
	if end := pair.Leaf.NotAfter; time.Now().After(end) {
		d.doubts[path+".cert"] = "it expired on " + end.Format(time.DateOnly) + ": clients that verify it cannot connect"
	}
}
