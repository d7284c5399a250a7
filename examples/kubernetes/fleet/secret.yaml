# A template, which no kustomization applies. Fill in a copy outside the repository: a sidecar refuses an empty value.
apiVersion: v1
kind: Secret
metadata:
  name: ringside
type: Opaque
stringData:
  admin-token: "" # openssl rand -hex 16
  metrics-token: ""
  gossip-key: "" # openssl rand -base64 32
  cache-password: ""
  app-password: ""
  s1-dsn: "" # postgres://ringside:PASSWORD@pgbouncer-1.databases.svc:6432/app?sslmode=require
  s1-direct-dsn: "" # postgres://ringside:PASSWORD@pg-1.databases.svc:5432/app?sslmode=require
  s2-dsn: "" # postgres://ringside:PASSWORD@pgbouncer-2.databases.svc:6432/app?sslmode=require
  s2-direct-dsn: "" # postgres://ringside:PASSWORD@pg-2.databases.svc:5432/app?sslmode=require
