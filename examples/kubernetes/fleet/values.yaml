# For the chart ../ringside-sql, together with --set-file config=ringside.yaml.
image:
  repository: registry.example.com/ringside
  tag: change-me
tlsSecret: ringside-sql-tls
postgres:
  users:
    - { name: app, password: "file:/run/secrets/ringside/app-password" }
networkPolicy:
  enabled: true
