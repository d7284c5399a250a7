# Both sidecars have this file. Their names are the host names of their applications' containers.
admin:   { token: "env:RINGSIDE_TOKEN" }
gossip:  { join: ["app-1:7946", "app-2:7946"], keys: ["env:GOSSIP_KEY"], cluster: compose }
postgres: { listen: "127.0.0.1:6432", users: [{ name: app, password: "env:APP_PASSWORD" }] }
catalog: { dsn: "env:CATALOG_DSN" }
default_cache: { password: "env:CACHE_PASSWORD" }
caches:
  - { name: c1, addr: "c1:6379" }
  - { name: c2, addr: "c2:6379" }
  - { name: c3, addr: "c3:6379" }
shards:
  - { name: s1, dsn: "env:S1_DSN" }
  - { name: s2, dsn: "env:S2_DSN" }
# `serve` would keep cached rows readable while their shard is down, and risk stale reads when the network splits.
when_shard_unreachable: refuse
keyspaces:
  - { name: user, pattern: "user:{id:int}", table: users, ttl: 10m, negative_ttl: 5s }
