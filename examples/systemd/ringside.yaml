# /etc/ringside/ringside.yaml: what is secret comes from /etc/ringside/environment.
admin:   { token: "env:RINGSIDE_TOKEN" }
gossip:  { join: ["app-1.internal:7946", "app-2.internal:7946"], keys: ["env:GOSSIP_KEY"], cluster: prod }
catalog: { dsn: "env:CATALOG_DSN" }
default_cache: { password: "env:CACHE_PASSWORD" }
caches:
  - { name: c1, addr: "cache-1.internal:6379" }
  - { name: c2, addr: "cache-2.internal:6379" }
shards:
  - { name: s1, dsn: "env:S1_DSN" }
  - { name: s2, dsn: "env:S2_DSN" }
# `serve` would keep cached rows readable while their shard is down, and risk stale reads when the network splits.
when_shard_unreachable: refuse
keyspaces:
  - { name: user, pattern: "user:{id:int}", table: users, ttl: 10m, negative_ttl: 5s }
