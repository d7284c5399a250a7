// Package propose makes a configuration from the servers that a user already has: as commented text for `ringside init`
// (Init), and as a config.Config for `ringside serve --redis` (Proxy).
//
// Both fill a draft, render it as YAML and load that with package config, so the sidecar accepts what is proposed.
// Whether a server or a table fits is decided by the sidecar's own checks, in the packages cache, origin and cdc.
//
// It writes nothing to a server: its PostgreSQL sessions are read-only, and it sends Redis no write command. No
// password that it is given is part of the text, a warning or an error; the text refers to environment variables
// instead. The secrets in the text are random ones, where the environment has none, so that the file is enough to
// start. No table has an active keyspace unless it is asked for.
package propose
