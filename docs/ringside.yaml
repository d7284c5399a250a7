# Every configuration key. The values shown are the defaults, unless a comment gives another default
# or marks the value as an example. docs/reference/configuration.md explains ${NAME}, env:, file:,
# keyspaces and reloading.

# Unique in the cluster: 1 to 63 characters from a-z 0-9 . _ -
name: app-1                       # default: the host name

# Stores the last topology. Default: $STATE_DIRECTORY, else $XDG_STATE_HOME/ringside/NAME,
# else /var/lib/ringside/NAME for root, else ~/.local/state/ringside/NAME.
data_dir: /var/lib/ringside

redis:
  listen: "127.0.0.1:6380"        # IP:port or unix:/absolute/path
  socket_mode: 600                # of a Unix socket, in octal. 660 also admits the socket's group
  password: "env:REDIS_PASSWORD"  # default: none
  max_clients: 10000              # further clients get an error and are closed. Needs as many file descriptors
  users:                          # default: none. Logins by name: see docs/guides/redis.md
    - name: reports               # example
      password: "env:REPORTS_PASSWORD" # required
      read_only: false            # true: commands that may write get NOPERM

postgres:                         # the SQL port: see docs/guides/sql.md. Default: none. Needs shards
  listen: "127.0.0.1:6432"        # IP:port; beyond loopback only with tls. Or unix:/directory/, in which the
                                  # socket is .s.PGSQL.6432, or unix:/directory/.s.PGSQL.PORT
  socket_mode: 600                # of a Unix socket, in octal
  database: app                   # the name that clients ask for. Default: that in the first shard's dsn
  users:                          # required. Each logs in to the shards as that role
    - name: app                   # example
      password: "env:APP_PASSWORD" # required. What clients log in with
      server_password: "env:APP_PASSWORD" # what the sidecar logs in with on the shards. Default: password
      pool_mode: transaction      # transaction or session
  # tls:                          # default: off. Version 1.2 or newer; beyond loopback clients must use it
  #   cert: server.pem            # the certificate, followed by its intermediates
  #   key: server.key
  cached_tables: [users]          # default: none. A new cluster caches the results that read only these tables;
                                  # later, `ringside table cache` and `uncache` change that
  cache_new_tables: false         # true: a new cluster caches all tables, also those made or renamed later, as after
                                  # `ringside table cache --all --follow`
  max_clients: 10000              # including those that are logging in; then SQLSTATE 53300
  max_other_clients: 32           # of those, in other databases of the home shard's server; then 53300. 0 refuses all
  max_waiting: 10000              # clients of one event loop that wait for a session of one shard; then 53300
  query_wait: 3s                  # how long one of them waits; then 53300
  lock_wait: 0s                   # for a commit in doubt, or a deadlock without proof; then 40001. 0s: as query_wait
  idle_transaction: 5m            # a client that idles in a transaction for so long is closed; 0s is unlimited
  max_message: 64MiB              # one message of a client, such as a statement or its parameters
  max_memory: 256MiB              # all large statements together; then 53200, or 54000 for one alone. Default: this,
                                  # or 4 times max_message if that is more
  max_statements: 10000           # prepared statements of one client
  consistent_reads: true          # false: a read at READ COMMITTED may see half of a commit on several shards
  replica_reads: false            # true: a shard's replicas run the slower SELECTs that miss the cache
  result_ttl: 10m                 # longest life of a cached result; it bounds staleness only where direct writes are not
                                  # followed. A life above 10m needs spare memory (guides/caching.md)
  result_rate: 512KiB             # of the results that this sidecar stores in a second

admin:
  listen: "127.0.0.1:6381"
  token: "env:RINGSIDE_TOKEN"     # default: none
  metrics_token: "env:METRICS_TOKEN" # default: none. Opens /metrics, and nothing else, to other machines
  pprof: false                    # serve Go profiles at /debug/pprof/

gossip:
  listen: "0.0.0.0:7946"          # 0.0.0.0 advertises the first private address, IPv4 before IPv6
  advertise: "10.1.2.3:7946"      # default: the listen address. Set it behind NAT
  join: ["ringside.svc:7946"]     # default: none. Names are resolved at each attempt
  keys: ["env:GOSSIP_KEY"]        # default: none. Base64 of 16, 24 or 32 bytes; the first encrypts
  encryption: require             # with keys. accept, then send, switch it on in a running cluster:
                                  # see docs/operate/deploy.md#gossip
  cluster: ringside               # sidecars with another label are ignored

catalog:                          # default: none. Required with shards; may be one of them
  dsn: "postgres://ringside@pg-0:5432/app"

plain_keys: auto                  # auto, keep or disposable: see docs/guides/cache-servers.md

default_cache:                    # for servers without their own credentials or tls
  username: ringside              # default: none
  password: "env:CACHE_PASSWORD"  # default: none
  # tls:                          # default: off. "tls: {}" enables it, version 1.2 or newer
  #   ca: ca.pem                  # default: the system's authorities
  #   cert: me.pem                # default: none. Client certificate
  #   key: me.key                 # required with cert
  #   server_name: cache.internal # default: the host of addr

caches:
  - name: c1                      # example
    addr: "cache-1.internal:6379" # example; or a redis:// or rediss:// URL. Resolved at each connection
    weight: 1                     # its share is weight / sum of all weights
    username: other               # default: from default_cache
    password: "env:C1_PASSWORD"   # default: from default_cache
    plain_keys: keep              # default: the top-level value
  - name: c2                      # example
    sentinel:                     # default: none. In place of addr: see docs/reference/redis.md
      master: mymaster            # example: the name in `sentinel monitor`
      addrs: ["sentinel-1:26379"] # example: all of the Sentinels
      username: ringside          # default: none. The login of the Sentinels, not that of the server
      password: "env:SENTINEL_PASSWORD" # default: none

# Whole databases, in the first topology only. Later: ringside database move. Not listed, database 0 is spread
# over the ring, and another goes to the server that has keys in it, else to one picked by hash.
databases:                        # default: none
  - number: 1                     # example: 0 to 15
    server: c1                    # example: the name of one of the caches

# The pool of twemproxy that places database 0, in the first topology only and until `ringside cache adopt`.
twemproxy:                        # default: none. `ringside init --from-twemproxy` writes it
  hash: fnv1a_64                  # or murmur, md5, crc32a, crc16; fnv1a_64_unsigned is fnv1a_64 on Linux for Arm
  distribution: ketama            # or modula
  hash_tag: "{}"                  # default: none
  servers:
    - cache: c1                   # example: the name of one of the caches
      name: "10.0.0.1:6379"       # example: its name in the pool, or else its host:port as the pool spells it
      weight: 1

shards:
  - name: s1                      # example
    dsn: "postgres://pg-1/app"    # example
    direct_dsn: "postgres://pg-1:5433/app" # default: dsn. The server itself, where dsn names a transaction pooler
    weight: 1
    max_connections: 64           # for all sidecars together: 1 to 10000. Later: ringside shard set
    max_size: 0                   # moves may not grow the database beyond this; 0 is unlimited
    max_wal_rate: 64MiB           # WAL per second that a move may cause here: 1MiB to 64GiB
    replicas:                     # default: none. Standbys that load missed rows, and see postgres.replica_reads
      - "postgres://ringside@pg-1b:5432/app"

keyspaces:                        # must be the same on every sidecar
  - name: user                    # example
    pattern: "user:{id:int}"      # example
    table: users                  # example; or schema.table
    value: row                    # what GET and SET use: the row as JSON, or a named column
    sharded: true                 # false: all rows stay on the home shard, and shard_by is not needed
    shard_by: id                  # default: the pattern's only field
    ttl: 10m                      # required. Shortened at random by up to a tenth
    negative_ttl: 5s              # default: 0, which does not cache "no such row"
    sql_reads: shard              # cached: answer a SELECT by key from the cache; see docs/reference/caching.md
    near: 5ms                     # default: 0s, off. Hot rows from the sidecar's memory; each write waits this long

# docs/guides/redis.md explains these. A lease is from 1ms to half of view_ttl. Later: ringside near set.
near_prefixes:                    # default: none. GET of these plain keys from the sidecar's memory
  - prefix: "flags:"              # example
    lease: 20ms                   # example
near_writes: wait                 # nowait: writes do not wait, and reads are up to one lease old
near_scripts: all                 # named: a script waits only if a key or an argument has a near prefix

# true: a MULTI without WATCH may span cache servers, and only each server's part is atomic. See docs/guides/redis.md.
split_transactions: false

# How long a shard's confirmation of its view is valid: 100ms to 1m, the same on every sidecar.
# A shorter value speeds up ring changes and costs more polls. Below 1s every sidecar polls, and not only three.
view_ttl: 1s

# docs/design/consistency.md explains these three.
when_shard_unreachable: refuse    # refuse or serve
when_cache_unreachable: auto      # auto, error or close: see docs/reference/redis.md
consistency: bounded              # bounded or strict
invalidation: wal                 # wal or off; the same on every sidecar

verify_rate: 1                    # cached rows, and results, compared with their shards per second: 0 to 1000
loops: 0                          # event loops of each port. 0: one for each CPU, and one fewer for Redis clients

limits:
  # Exceeding one of these closes the client's connection.
  value: 64MiB                    # one argument
  request: 128MiB                 # one command
  output: 256MiB                  # one client's unread replies
  client_idle: 0s                 # 0s is unlimited

  # Exceeding one of these gives OVERLOADED.
  row_operations: 8192            # row misses and writes in progress
  upstream_requests: 65536        # requests queued for one cache server connection
  private_connections: 1024       # clients in WATCH or a blocking command
  shard_queue: 1024               # requests queued for one shard
  shard_queue_wait: 500ms         # time in that queue; up to twice this while a connection opens

  # shard_queue_wait + shard_read_timeout + 3 x shard_write_timeout must be below 14.75s.
  shard_connect_timeout: 1s       # per host of the DSN; then SHARDDOWN
  shard_read_timeout: 2s          # at most 4s; then SHARDDOWN
  shard_write_timeout: 3s         # at most 3s; then SHARDDOWN, or TRYAGAIN behind another writer
  shard_lock_timeout: 1s          # wait for one lock, at most 4s; then TRYAGAIN
  move_cutover: 250ms             # pause of writes after which a cut-over is undone: 50ms to 10s

  connect_timeout: 500ms          # connecting to a cache server; then CACHEDOWN
  reply_timeout: 3s               # a cache server makes no progress; see when_cache_unreachable
  cache_down_after: 1.5s          # silence before this sidecar votes against a cache server;
                                  # at least twice a connect_timeout that you have raised
  upstream_idle: 5m               # unused cache server connections are closed
  pipeline: 1024                  # one client's unanswered requests; then reading pauses
  sweep_timeout: 1m               # KEYS, DBSIZE and FLUSHALL
  near_memory: 64MiB              # of the near cache: 1MiB to 16GiB
  slow_from: 10ms                 # threshold for SLOWLOG, LATENCY and log.slow_requests

log:                              # written to standard error
  level: info                     # debug, info, warn or error
  format: text                    # text or json
  slow_requests: off              # off, masked (keys are hashed) or keys
