# Values to be replaced. Keep the real ones out of the repository.
apiVersion: v1
kind: Secret
metadata:
  name: ringside
type: Opaque
stringData:
  admin-token: change-me-admin # openssl rand -hex 16
  metrics-token: change-me-metrics
  gossip-key: cmluZ3NpZGUgZXhhbXBsZSBrZXksIGNoYW5nZSBtZSE= # openssl rand -base64 32
  cache-password: change-me
  app-password: change-me
  s1-dsn: postgres://ringside:change-me@pg-1.databases.svc:5432/app?sslmode=require
  s2-dsn: postgres://ringside:change-me@pg-2.databases.svc:5432/app?sslmode=require
