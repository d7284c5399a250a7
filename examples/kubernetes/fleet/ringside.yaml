# The file of the sidecars. The chart takes it too, and adds the section postgres.
admin:
  listen: "0.0.0.0:6381" # beyond the pod, for the probes and Prometheus
  token: "file:/run/secrets/ringside/admin-token"
  metrics_token: "file:/run/secrets/ringside/metrics-token"
gossip:
  join: ["${GOSSIP_SERVICE:-ringside-gossip}:7946"] # the component and the chart set the variable
  keys: ["file:/run/secrets/ringside/gossip-key"]
  cluster: prod
redis: { listen: "127.0.0.1:6380" }
catalog: { dsn: "file:/run/secrets/ringside/s1-dsn" }
default_cache: { password: "file:/run/secrets/ringside/cache-password" }
caches:
  - { name: c1, addr: "cache-1.caches.svc:6379" }
  - { name: c2, addr: "cache-2.caches.svc:6379" }
shards:
  - name: s1
    dsn: "file:/run/secrets/ringside/s1-dsn" # PgBouncer
    direct_dsn: "file:/run/secrets/ringside/s1-direct-dsn"
    max_connections: 64
  - name: s2
    dsn: "file:/run/secrets/ringside/s2-dsn" # PgBouncer
    direct_dsn: "file:/run/secrets/ringside/s2-direct-dsn"
    max_connections: 64
# `serve` would keep cached rows readable while their shard is down, and risk stale reads when the network splits.
when_shard_unreachable: refuse
keyspaces:
  - { name: user, pattern: "user:{id:int}", table: users, ttl: 10m, negative_ttl: 5s }
log: { format: json }
