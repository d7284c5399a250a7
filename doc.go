// Package ringside is the root of the module, and holds no code.
//
// Ringside is a sidecar: it runs beside each application pod, speaks the protocols of Redis and PostgreSQL to the
// application, and stands between it and two fleets on one ring, Redis servers that cache and PostgreSQL shards that
// own the data. docs/design/architecture.md says how, and where to start reading.
//
// This command prints every package with the first sentence of its comment:
//
//	go list -f '{{.ImportPath}}: {{.Doc}}' ./...
//
// The packages form layers, and imports lead only downward. internal/lint/layering_test.go lists each package with its
// layer, what it may import and why, and fails on an import that breaks a rule. A package lies under the internal
// folder of its only user: cmd/ringside, shard, sidecar or sidecar/pgwire. The top one has what several of them share.
package ringside
