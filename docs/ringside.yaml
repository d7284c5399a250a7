# The reference configuration: every key, its default, and what it does. A test loads this file and compares the defaults.
# Check yours with `ringside check-config FILE`: it reports every fault with its line, and prints the effective configuration.
#
# Passwords, tokens, gossip keys and connection strings may stand elsewhere: "env:NAME" takes an environment variable, "file:PATH" the
# content of a file (without its last line break; a relative path starts at the folder of this file). They are read at start,
# and again at SIGHUP, which takes over what can be changed while the sidecar runs: limits, log.level, gossip.keys, new keyspaces (see docs/OPERATIONS.md).
# Durations have a unit (500ms, 10s, 1h30m), sizes too (512KiB, 64MiB, 1GiB).

# The sidecar's name, unique in the cluster: 1 to 63 of a-z 0-9 . _ - . Default: the host name in lower case.
name: app-1

# Where the last topology is kept for the next start. Each sidecar needs a folder of its own. Default: $STATE_DIRECTORY, else
# $XDG_STATE_HOME/ringside/NAME, else /var/lib/ringside/NAME for root, else ~/.local/state/ringside/NAME.
data_dir: /var/lib/ringside

# What the application connects to.
redis:
  listen: "127.0.0.1:6380"        # default. An IP address and a port, or unix:/absolute/path
  password: "env:REDIS_PASSWORD"  # default: none. Needed to listen on anything but loopback
  max_clients: 10000              # default. A client more gets one error and is closed

# The HTTP interface: ring page, JSON, metrics, health.
admin:
  listen: "127.0.0.1:6381"        # default
  token: "env:RINGSIDE_TOKEN"     # default: none. Reads from beyond this machine need it; without it they are refused
  pprof: false                    # default. Serve /debug/pprof/, Go's profiles of this process, to whom may read the rest

# How sidecars find each other. TCP and UDP on the same port.
gossip:
  listen: "0.0.0.0:7946"          # default. With 0.0.0.0 the first private address of the machine is what others are told
  advertise: "10.1.2.3:7946"      # default: what it listens on. IP:port at which others reach this sidecar, behind NAT for instance
  join: ["ringside.default.svc:7946"] # default: none. Some others; names are resolved anew at each attempt
  keys: ["env:GOSSIP_KEY"]        # default: none, plain text. Base64 of 16, 24 or 32 bytes; the first encrypts, all decrypt
  cluster: ringside               # default. Sidecars of another cluster are not heard

# The database that orders changes of the topology. Needed with shards; it may be one of them. Default: none.
catalog:
  dsn: "postgres://ringside@pg-0:5432/app"

# What the failure of a cache server means for its plain keys: see PLAIN-KEYS.md. It counts when a server is taken in; later: ringside cache set.
#   keep        its keys give CACHEDOWN while it is away, and it is never emptied
#   disposable  the others take over its share, and it is emptied when it returns
#   auto        keep if it has AOF on, has replicas, is the only one, or came with keys; else disposable
plain_keys: auto                  # default

# What cache servers have in common. A server with a username or password of its own uses only those, one with a tls of its own only that.
default_cache:
  username: ringside              # default: none
  password: "env:CACHE_PASSWORD"  # default: none
  # Default: no tls. With it, 1.2 or newer is spoken, and the server's certificate is always checked. PEM files, read once, at start;
  # tls: {} trusts the system's authorities, shows no certificate and wants one for the host of addr.
  # tls:
  #   ca: ca.pem                  # default: the system's authorities
  #   cert: me.pem                # default: none. Shown to servers that ask for one (Redis does, unless tls-auth-clients is no)
  #   key: me.key                 # both or neither
  #   server_name: cache.internal # default: the host of addr. The name that the server's certificate must be for

# The Redis servers. This list makes the first topology and nothing after that: see "Changing the cluster" in CONFIGURATION.md.
caches:
  - name: c1                      # places it on the ring, so it is for ever
    addr: "cache-1.internal:6379" # host:port; a host name is resolved at each connection, so the server may move behind it
    weight: 1                     # default. Its share of the keys is weight / sum of all weights; 0 takes none
    username: other               # default: that of default_cache
    password: "env:C1_PASSWORD"   # likewise
    plain_keys: keep              # default: the one above
  - { name: c2, addr: "cache-2.internal:6379" }

# The PostgreSQL shards. First topology only, but for the dsn: each sidecar uses its own file's dsn for a shard of that name. A dsn may name several
# hosts, postgres://ringside@pg-1,pg-1b/app: the one that takes writes is used, and looked for again after a failover.
shards:
  - name: s1
    dsn: "postgres://ringside@pg-1:5432/app"
    weight: 1                     # default. Its share of the vnodes in the first topology
    max_connections: 64           # default. The budget of the whole cluster, never exceeded; divided equally among the live sidecars
    max_size: 0                   # default: not known. How large its database may become: a move is refused that would need more. This file's, as the dsn
    max_wal_rate: 64MiB           # default. How much write-ahead log a second rows may cost that a move copies to it. Likewise
    replicas:                     # default: none. Physical standbys, which read missed rows while they keep up. This file's, as the dsn
      - "postgres://ringside@pg-1b:5432/app"
  - { name: s2, dsn: "env:S2_DSN" }

# Which keys are rows. Every other key is plain. The same list must stand in every sidecar's file.
keyspaces:
  - name: user
    pattern: "user:{id:int}"      # literal text and {column}, {column:int} or {column:uuid}; the columns are exactly a unique key
    table: users                  # or schema.table
    value: row                    # default: GET and SET speak of the whole row as JSON. Or a column: they speak of its text
    shard_by: id                  # the field whose text chooses the shard. Default: the only field
    ttl: 10m                      # required. Life of a cached row; shortened by up to a tenth at random
    negative_ttl: 5s              # default 0: that a row is missing is not cached
  - { name: order, pattern: "order:{tenant}:{id:int}", shard_by: tenant, table: orders, ttl: 1m }

# How long a shard's word about its view holds, and so how long a row may be served without asking the shard. 100ms to 1m; the same on
# every sidecar. Shorter: fewer stale reads are possible when a machine is paused, more questions. Default 1s.
view_ttl: 1s

# Rows of a shard that could not be asked for longer than view_ttl: serve what is cached, or refuse with SHARDDOWN. Default serve.
when_shard_unreachable: serve

# What a write does whose row's cache server cannot be reached. "bounded" makes it, remembers it on the shard, and acknowledges it when no sidecar can be
# using the copy that is left: when one has deleted it, or after 2 x view_ttl. "strict" refuses it with CACHEDOWN. Default bounded.
consistency: bounded

# What others change on the shards (psql, migrations, other services): "wal" follows each shard's write-ahead log and deletes the cached copies,
# for which PostgreSQL 15 or newer, wal_level = logical and a role that may replicate are needed (see docs/OPERATIONS.md); "off" leaves
# it to the ttl. The same on every sidecar. Default wal.
invalidation: wal

# How many cached rows a second this sidecar compares with their shards, in the background, to find stale ones; 0: none, at most 1000. Default 1.
verify_rate: 1

# Event loops. Default 0: one fewer than processors (GOMAXPROCS), at least one: misses, gossip and the collector need one too.
loops: 0

# What one client, and all together, may ask of this sidecar.
limits:
  value: 64MiB                    # default. One argument of a command
  request: 128MiB                 # default. One command
  output: 256MiB                  # default. Unread replies of one client, which is cut above it
  pipeline: 1024                  # default. Unanswered requests of one client; more are left unread until replies have gone
  client_idle: 0s                 # default: never. A client that sends nothing for so long, and waits for nothing, is closed
  upstream_idle: 5m               # default. A connection to a cache server that is not used for so long is closed; opened again when needed
  row_operations: 8192            # default. Misses and writes of rows under way; more get OVERLOADED
  shard_queue: 1024               # default. Requests that wait for one shard's connections; more get OVERLOADED
  shard_queue_wait: 500ms         # default. How long one waits before it gets OVERLOADED. This, shard_read_timeout and three times shard_write_timeout: less than 14.75s together
  shard_connect_timeout: 1s       # default. How long connecting to a shard may take, for each host that its dsn names
  shard_read_timeout: 2s          # default. How long a statement that reads may take on the shard; then SHARDDOWN. At most 4s
  shard_write_timeout: 3s         # default. How long one that writes may take, waiting for locks included. At most 3s
  shard_lock_timeout: 1s          # default. How long one of either may wait for one lock of somebody else's transaction; then TRYAGAIN. At most 4s
  connect_timeout: 500ms          # default. How long connecting to a cache server may take
  reply_timeout: 3s               # default. How long a cache server that owes replies may neither send nor take anything; then its connection is given up
  upstream_requests: 65536        # default. Requests that wait for one connection to a cache server; more get OVERLOADED
  private_connections: 1024       # default. Clients with a connection of their own to a cache server, for WATCH and BLPOP; more get OVERLOADED
  sweep_timeout: 1m               # default. How long a command that goes through all keys may take: KEYS, DBSIZE, FLUSHALL
  cache_down_after: 1.5s          # default. A cache server that gives no answer for so long is voted against; longer for servers that stand still at times
  slow_from: 10ms                 # default. SLOWLOG and LATENCY show requests that take so long or longer

# On standard error.
log:
  level: info                     # default. debug, info, warn or error
  format: text                    # default. text or json
  slow_requests: off              # default. Log requests that take limits.slow_from or longer: masked (a hash stands for a row's key) or keys; at most 10 a second for each loop
