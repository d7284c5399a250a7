name: ringside

x-cache: &cache
  image: redis:7
  command: ["redis-server", "--save", "", "--maxmemory", "128mb", "--maxmemory-policy", "allkeys-lru", "--requirepass", "${CACHE_PASSWORD:?see README.md}"]
  restart: unless-stopped

x-shard: &shard
  image: postgres:17
  # The sidecars read direct writes from the WAL. A stopped WAL reader must not fill the disk.
  # A SQL transaction that changes both shards is prepared on them.
  command: ["postgres", "-c", "wal_level=logical", "-c", "max_slot_wal_keep_size=1GB", "-c", "max_prepared_transactions=100"]
  environment:
    POSTGRES_USER: ringside
    POSTGRES_PASSWORD: ${SHARD_PASSWORD:?see README.md}
    POSTGRES_DB: app
    APP_PASSWORD: ${APP_PASSWORD:?see README.md} # for password.sql
  healthcheck: { test: ["CMD", "pg_isready", "-U", "ringside", "-d", "app", "-h", "127.0.0.1"], interval: 2s, timeout: 2s, retries: 30 }
  restart: unless-stopped

# The application: redis-cli in a loop. It speaks to 127.0.0.1:6380, where its sidecar listens.
x-app: &app
  image: redis:7
  command:
    - sh
    - -c
    - |
      trap 'exit 0' TERM
      n=0
      while :; do
        n=$$((n % 100 + 1))
        redis-cli -p 6380 SET "user:$$n" "{\"name\":\"user $$n by $$HOSTNAME\"}" >/dev/null
        redis-cli -p 6380 GET "user:$$((101 - n))"
        sleep 1
      done
  restart: unless-stopped

x-sidecar: &sidecar
  build: { context: ../.. }
  image: ringside:local
  environment:
    RINGSIDE_TOKEN: ${RINGSIDE_TOKEN:?see README.md}
    CACHE_PASSWORD: ${CACHE_PASSWORD}
    APP_PASSWORD: ${APP_PASSWORD} # of the role in schema.sql
    GOSSIP_KEY: ${GOSSIP_KEY:?see README.md}
    CATALOG_DSN: postgres://ringside:${SHARD_PASSWORD}@s1/app?sslmode=disable
    S1_DSN: postgres://ringside:${SHARD_PASSWORD}@s1/app?sslmode=disable
    S2_DSN: postgres://ringside:${SHARD_PASSWORD}@s2/app?sslmode=disable
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  restart: unless-stopped

services:
  c1: *cache
  c2: *cache
  c3: *cache

  s1:
    <<: *shard
    volumes:
      - ./schema.sql:/docker-entrypoint-initdb.d/1-schema.sql:ro
      - ./password.sql:/docker-entrypoint-initdb.d/2-password.sql:ro
      - s1:/var/lib/postgresql/data
  s2:
    <<: *shard
    volumes:
      - ./schema.sql:/docker-entrypoint-initdb.d/1-schema.sql:ro
      - ./password.sql:/docker-entrypoint-initdb.d/2-password.sql:ro
      - s2:/var/lib/postgresql/data

  app-1: { <<: *app, hostname: app-1 }
  app-2: { <<: *app, hostname: app-2 }

  sidecar-1:
    <<: *sidecar
    network_mode: "service:app-1"
    volumes: ["./ringside.yaml:/etc/ringside/ringside.yaml:ro", "state-1:/var/lib/ringside"]
    depends_on: { s1: { condition: service_healthy }, s2: { condition: service_healthy }, c1: { condition: service_started } }
  sidecar-2:
    <<: *sidecar
    network_mode: "service:app-2"
    volumes: ["./ringside.yaml:/etc/ringside/ringside.yaml:ro", "state-2:/var/lib/ringside"]
    depends_on: { s1: { condition: service_healthy }, s2: { condition: service_healthy }, c1: { condition: service_started } }

  # docker compose run --rm psql: the SQL port, as app-1 sees it.
  psql:
    image: postgres:17
    profiles: [tools]
    network_mode: "service:app-1"
    entrypoint: ["psql", "postgres://app:${APP_PASSWORD}@127.0.0.1:6432/app"]

volumes:
  s1:
  s2:
  state-1:
  state-2:
