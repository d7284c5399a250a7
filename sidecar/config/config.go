package config

import (
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"ringside/internal/each"
	"ringside/shard/keyspace"
	"ringside/sidecar/config/internal/section"
)

// Config is the configuration of one sidecar, with defaults filled in and references resolved. Tags are the keys of the file.
type Config struct {
	Name    string `yaml:"name"`     // unique in the cluster; default: the host name
	DataDir string `yaml:"data_dir"` // where the last topology is kept; default: the user's state directory

	Redis   Redis   `yaml:"redis"`
	Admin   Admin   `yaml:"admin"`
	Gossip  Gossip  `yaml:"gossip"`
	Catalog Catalog `yaml:"catalog"`

	Postgres *Postgres `yaml:"postgres"` // nil: no SQL endpoint

	// PlainKeys says what the failure of a cache server means for its plain keys: "keep", "disposable" or "auto". It
	// counts when a server is taken in; afterwards the topology does. Default auto.
	PlainKeys string `yaml:"plain_keys"`

	DefaultCache DefaultCache `yaml:"default_cache"`
	Caches       []Cache      `yaml:"caches"`    // first start only; the topology counts afterwards
	Databases    []Database   `yaml:"databases"` // likewise
	Shards       []Shard      `yaml:"shards"`    // likewise, but for the connection strings
	Keyspaces    []Keyspace   `yaml:"keyspaces"`

	// ViewTTL is how long a shard's word about its view holds: how long a row may be served without asking. 100 ms to 1 min,
	// the same on all sidecars. Default 1 s.
	ViewTTL time.Duration `yaml:"view_ttl"`
	// WhenShardUnreachable: "refuse" the rows of a shard that cannot be asked (default), or "serve" what is cached.
	WhenShardUnreachable string `yaml:"when_shard_unreachable"`
	// WhenCacheUnreachable is what a client gets whose plain keys cannot be reached: "error", "close", or "auto", which
	// closes where all of the client's plain keys are on one server. Default auto.
	WhenCacheUnreachable string `yaml:"when_cache_unreachable"`
	// Consistency: "strict" refuses a write whose cached copy cannot be put out of reach beforehand; "bounded" makes it, and acknowledges it when
	// no sidecar can be using that copy, after 2 x ViewTTL at the latest. Default bounded.
	Consistency string `yaml:"consistency"`

	// Invalidation: "wal" follows what others change on the shards, "off" leaves it to the ttl. Default wal.
	Invalidation string `yaml:"invalidation"`
	// VerifyRate is how many cached rows a second this sidecar compares with their shards, in the background, while it
	// is one of the few that poll them; 0: none. Default 1.
	VerifyRate int `yaml:"verify_rate"`

	// NearPrefixes are the plain keys that are kept in the sidecars' memory; see NearSettings.
	NearPrefixes []NearPrefix `yaml:"near_prefixes"`
	// NearWrites: this sidecar's writes of near keys "wait" for the lease, so that no read is stale, or "nowait".
	NearWrites string `yaml:"near_writes"`
	// NearScripts: "all" scripts that may write wait for the lease, or only those in whose call a prefix is "named".
	NearScripts string `yaml:"near_scripts"`

	Loops  int    `yaml:"loops"` // event loops; default 0: one fewer than processors
	Limits Limits `yaml:"limits"`
	Log    Log    `yaml:"log"`

	set      *keyspace.Set
	file     string
	found    map[string]position // where each value stood in the file
	warnings Errors
	sources  sources
}

// Redis is what the application connects to.
type Redis = section.Redis

// Admin is the HTTP interface.
type Admin struct {
	Listen string `yaml:"listen"` // IP:port; default 127.0.0.1:6381
	Token  Secret `yaml:"token"`  // guards every change; empty: no changes
	Pprof  bool   `yaml:"pprof"`  // serve /debug/pprof/: Go's profiles of this process
	// MetricsToken opens /metrics, and nothing else, to other machines. Empty: only Token does.
	MetricsToken Secret `yaml:"metrics_token"`
}

// Solitude is a warning if gossip.join is given and names this sidecar alone, so that it finds no other one; else it is empty.
func (c *Config) Solitude() string {
	for _, seed := range c.Gossip.Join {
		if seed != c.Gossip.Listen && seed != c.Gossip.Advertise {
			return ""
		}
	}
	if len(c.Gossip.Join) == 0 {
		return ""
	}
	return "gossip.join names only this sidecar itself: it finds no others unless they name it"
}

// Gossip is how sidecars find each other.
type Gossip struct {
	Listen string `yaml:"listen"` // IP:port, TCP and UDP; default 0.0.0.0:7946
	// Advertise is what others are told to reach this sidecar at, as IP:port; default: what it listens on
	Advertise string   `yaml:"advertise"`
	Join      []string `yaml:"join"`    // host:port of some others; names are resolved at each attempt
	Keys      []Secret `yaml:"keys"`    // base64 of 16, 24 or 32 bytes each; the first encrypts, all decrypt
	Cluster   string   `yaml:"cluster"` // sidecars of another cluster are not heard; default "ringside"
	// Encryption says how the keys are used: "accept" sends plain text and reads both, "send" encrypts and reads both,
	// "require", the default, reads no plain text. A cluster passes through them in that order to switch encryption on.
	Encryption string `yaml:"encryption"`
}

// Catalog is the database that orders changes of the topology.
type Catalog struct {
	DSN DSN `yaml:"dsn"` // empty: no catalog, and no shards
}

// DefaultCache is what cache servers have in common. A server's own setting goes before it.
type DefaultCache struct {
	Username string `yaml:"username"`
	Password Secret `yaml:"password"`
	TLS      *TLS   `yaml:"tls"`
}

// Cache is one cache server.
type Cache struct {
	Name     string `yaml:"name"`   // places it on the ring
	Addr     string `yaml:"addr"`   // host:port; see ParseCacheAddress for what the file may say
	Weight   int    `yaml:"weight"` // its share is weight / sum of all; 0 takes no keys; default 1
	Username string `yaml:"username"`
	Password Secret `yaml:"password"`
	TLS      *TLS   `yaml:"tls"` // nil: plain TCP
	// PlainKeys goes before Config.PlainKeys, which is its default.
	PlainKeys string `yaml:"plain_keys"`
	// Sentinel names the Sentinels that know the server's address, in place of Addr.
	Sentinel *Sentinel `yaml:"sentinel"`
}

// PlainKeysOf returns the mode of a cache server, which the file need not list.
func (c *Config) PlainKeysOf(name string) string {
	if s, ok := each.Find(c.Caches, func(s Cache) bool { return s.Name == name && s.PlainKeys != "" }); ok {
		return s.PlainKeys
	}
	return c.PlainKeys
}

// TLS says how to speak TLS with a cache server. Paths are relative to the configuration file's folder in the file, and absolute or
// relative to the working directory here.
type TLS struct {
	CA         string `yaml:"ca"`   // PEM file of the authorities; empty: the system's
	Cert       string `yaml:"cert"` // PEM files of a client certificate; both or none
	Key        string `yaml:"key"`
	ServerName string `yaml:"server_name"` // the name in the server's certificate; empty: the host of addr
}

// Shard is one PostgreSQL database that owns rows.
type Shard struct {
	Name   string `yaml:"name"`
	DSN    DSN    `yaml:"dsn"`
	Weight int    `yaml:"weight"` // steers how many vnodes it is given; 0 drains it; default 1
	// MaxConnections is the budget of the whole cluster for this shard, not of one sidecar. Default 64.
	MaxConnections int `yaml:"max_connections"`
	// MaxSize is how large the database may become by moves: what its disk bears. 0: not known.
	MaxSize Size `yaml:"max_size"`
	// MaxWALRate is how much write-ahead log a second rows may cost that are copied to it. Default 64MiB.
	MaxWALRate Size `yaml:"max_wal_rate"`
	// Replicas are physical standbys that read missed rows in its place while they keep up. Default: none.
	Replicas []DSN `yaml:"replicas"`
	// DirectDSN names the server itself where DSN names a transaction pooler. Following the write-ahead log, moves and
	// changes of the schema use it, since they need a session of their own. Default: DSN.
	DirectDSN DSN `yaml:"direct_dsn"`
}

// Shard returns what the file says of a shard: the defaults of one that it does not list.
func (c *Config) Shard(name string) Shard {
	if s, ok := each.Find(c.Shards, func(s Shard) bool { return s.Name == name }); ok {
		return s
	}
	unlisted := Shard{Name: name}
	unlisted.setDefaults()
	return unlisted
}

// Keyspace is one table keyspace; see keyspace.Spec.
type Keyspace struct {
	Name        string        `yaml:"name"`
	Pattern     string        `yaml:"pattern"`
	Table       string        `yaml:"table"`
	Value       string        `yaml:"value"` // default "row"
	ShardBy     string        `yaml:"shard_by"`
	TTL         time.Duration `yaml:"ttl"`
	NegativeTTL time.Duration `yaml:"negative_ttl"` // default 0: absences are not cached
	// Sharded false leaves all rows of the table on the home shard. Default true.
	Sharded bool `yaml:"sharded"`
	// SQLReads is where the SQL endpoint takes a SELECT by key from: "shard", the default, or "cached".
	SQLReads string `yaml:"sql_reads"`
	// Near is the lease with which hot rows are kept in the sidecars' memory; see NearSettings. Default 0: they are not.
	Near time.Duration `yaml:"near"`
}

// Limits bound what one client, and all together, may ask of this sidecar.
type Limits struct {
	Value          Size          `yaml:"value"`            // one argument of a command; default 64MiB
	Request        Size          `yaml:"request"`          // one command; default 128MiB
	Output         Size          `yaml:"output"`           // unread replies of one client, which is cut above it; default 256MiB
	Pipeline       int           `yaml:"pipeline"`         // unanswered requests of one client; more are left unread; default 1024
	ClientIdle     time.Duration `yaml:"client_idle"`      // a client that sends nothing for so long is closed; default 0: never
	UpstreamIdle   time.Duration `yaml:"upstream_idle"`    // a connection to a cache server that is not used for so long; default 5m
	RowOperations  int           `yaml:"row_operations"`   // misses and writes of rows under way; more get OVERLOADED; default 8192
	ShardQueue     int           `yaml:"shard_queue"`      // requests waiting for one shard's connections; default 1024
	ShardQueueWait time.Duration `yaml:"shard_queue_wait"` // and how long one waits; default 500ms

	ShardConnectTimeout time.Duration `yaml:"shard_connect_timeout"` // how long connecting to a shard may take, for each host of its dsn; default 1s
	ShardReadTimeout    time.Duration `yaml:"shard_read_timeout"`    // how long a statement that reads may take; default 2s
	ShardWriteTimeout   time.Duration `yaml:"shard_write_timeout"`   // how long one that writes may take, its waits for locks included; default 3s
	ShardLockTimeout    time.Duration `yaml:"shard_lock_timeout"`    // how long one of either may wait for one lock; default 1s

	ConnectTimeout     time.Duration `yaml:"connect_timeout"`     // how long connecting to a cache server may take; default 500ms
	ReplyTimeout       time.Duration `yaml:"reply_timeout"`       // how long one that owes replies may send nothing; default 3s
	UpstreamRequests   int           `yaml:"upstream_requests"`   // requests waiting for one connection to a cache server; default 65536
	PrivateConnections int           `yaml:"private_connections"` // clients with a connection of their own to a cache server; default 1024
	SweepTimeout       time.Duration `yaml:"sweep_timeout"`       // how long a command that goes through all keys may take; default 1m
	CacheDownAfter     time.Duration `yaml:"cache_down_after"`    // how long a cache server may give no answer before this sidecar votes against it; default 1.5s
	SlowFrom           time.Duration `yaml:"slow_from"`           // how long a request takes that SLOWLOG and LATENCY show; default 10ms

	NearMemory Size `yaml:"near_memory"` // of the near cache; default 64MiB

	MoveCutover time.Duration `yaml:"move_cutover"` // how long a cut-over may pause writes; default 250ms
}

// Log says what is logged, on standard error.
type Log struct {
	Level  string `yaml:"level"`  // debug, info, warn or error; default info
	Format string `yaml:"format"` // text or json; default text
	// SlowRequests: whether requests that take Limits.SlowFrom or longer are logged, with the keys of rows "masked" or shown ("keys"); default off.
	SlowRequests string `yaml:"slow_requests"`
}

// Default returns the configuration of an empty file, but for Name and DataDir, which depend on the machine.
func Default() *Config {
	return &Config{
		Redis:                Redis{Listen: "127.0.0.1:6380", SocketMode: ownerOnly, MaxClients: 10000},
		Admin:                Admin{Listen: "127.0.0.1:6381"},
		Gossip:               Gossip{Listen: "0.0.0.0:7946", Cluster: "ringside", Encryption: "require"},
		PlainKeys:            "auto",
		ViewTTL:              time.Second,
		WhenCacheUnreachable: "auto",
		WhenShardUnreachable: "refuse",
		Consistency:          "bounded",
		Invalidation:         "wal",
		VerifyRate:           1,
		NearWrites:           "wait",
		NearScripts:          "all",
		Limits: Limits{
			Value: 64 << 20, Request: 128 << 20, Output: 256 << 20, Pipeline: 1024, UpstreamIdle: 5 * time.Minute, RowOperations: 8192,
			ShardQueue: 1024, ShardQueueWait: 500 * time.Millisecond,
			ShardConnectTimeout: time.Second, ShardReadTimeout: 2 * time.Second, ShardWriteTimeout: 3 * time.Second, ShardLockTimeout: time.Second,
			MoveCutover:    250 * time.Millisecond,
			ConnectTimeout: 500 * time.Millisecond, ReplyTimeout: 3 * time.Second, UpstreamRequests: 1 << 16, PrivateConnections: 1024,
			SweepTimeout: time.Minute, CacheDownAfter: 1500 * time.Millisecond, SlowFrom: 10 * time.Millisecond,
			NearMemory: 64 << 20,
		},
		Log: Log{Level: "info", Format: "text", SlowRequests: "off"},
	}
}

func (c *Cache) setDefaults() { c.Weight = 1 }
func (s *Shard) setDefaults() { s.Weight, s.MaxConnections, s.MaxWALRate = 1, 64, 64*mib }
func (k *Keyspace) setDefaults() {
	k.Value, k.Sharded, k.SQLReads = keyspace.WholeRow, true, "shard"
}

// Set returns the compiled keyspaces.
func (c *Config) Set() *keyspace.Set { return c.set }

// At adds to an error that came up later (a table without its key column, a catalog that does not answer) where in the file its
// cause stands: file:line:col of the value at path, such as "keyspaces[1].table", or of what that would be part of. The result is
// Errors, one line, as from Load.
func (c *Config) At(path string, err error) error {
	p := nearestPosition(c.found, path)
	return Errors{{File: c.file, Line: p.line, Col: p.col, Msg: strings.Join(strings.Fields(err.Error()), " "), Cause: err}}
}

// maxFile bounds the configuration file, in bytes.
const maxFile = 1 << 20

// Load reads the file. The error is Errors if the file could be read, and says what is wrong where. getenv is os.Getenv in the program.
func Load(path string, getenv func(string) string) (*Config, error) {
	text, err := readFile(path, maxFile)
	if err != nil {
		return nil, fmt.Errorf("configuration: %w", err)
	}
	c, err := Parse(path, text, getenv)
	if err == nil {
		c.sources.note(path, text)
	}
	return c, err
}

// Read is Load for a stream. See Parse for its name.
func Read(name string, r io.Reader, getenv func(string) string) (*Config, error) {
	text, err := readAll(name, r, maxFile)
	if err != nil {
		return nil, fmt.Errorf("configuration: %w", err)
	}
	return Parse(name, text, getenv)
}

// Parse is Load for a text. name stands for the file in errors, and relative paths start at its folder.
func Parse(name string, text []byte, getenv func(string) string) (*Config, error) {
	host, err := os.Hostname()
	if err != nil {
		host = "" // then the file must give a name
	}
	return parse(name, text, machine{host: host, root: os.Geteuid() == 0, getenv: getenv})
}

// Warnings returns the values that are accepted but probably not what was meant, each with its place in the file.
func (c *Config) Warnings() []string {
	var all []string
	for _, w := range c.warnings {
		all = append(all, w.Error())
	}
	return all
}

// machine is what a configuration depends on besides its file.
type machine struct {
	host   string
	root   bool
	getenv func(string) string
}

func parse(path string, text []byte, m machine) (*Config, error) {
	c := Default()
	c.file, c.found = path, map[string]position{}
	d := &decoder{
		file: path, machine: m, found: c.found, failed: map[string]bool{},
		written: map[string]string{}, resolved: map[string]string{}, doubts: map[string]string{},
	}
	if d.document(text, c) {
		c.complete(d)
		c.check(d)
	}
	if len(d.errs) > 0 {
		if causes := invisibleSpaces(path, text); causes != nil {
			return nil, causes
		}
		return nil, d.errs.sorted()
	}
	c.sources = d.sources
	c.noteCertificates()
	for at, doubt := range d.doubts {
		p := d.found[at]
		c.warnings = append(c.warnings, Error{File: path, Line: p.line, Col: p.col, Msg: at + ": " + doubt})
	}
	c.warnings = c.warnings.sorted()
	return c, nil
}

// readFile reads a file of at most limit bytes.
func readFile(path string, limit int64) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return readAll(path, f, limit)
}

func readAll(name string, r io.Reader, limit int64) ([]byte, error) {
	text, err := io.ReadAll(io.LimitReader(r, limit+1))
	if err != nil {
		return nil, err
	}
	if int64(len(text)) > limit {
		return nil, fmt.Errorf("%s is longer than %d bytes", name, limit)
	}
	return text, nil
}
