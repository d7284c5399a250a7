package config

import "cmp"

// anyHostDoubt is the warning for a DSN of which acceptsAnyHost is true.
const anyHostDoubt = "sslmode=verify-ca without sslrootcert can accept any host's public certificate: " +
	"name the server's issuer in sslrootcert, or write sslmode=verify-full"

// acceptsAnyHost reports whether a DSN checks only the issuer of the server's certificate, and names none.
func acceptsAnyHost(dsn DSN, getenv func(string) string) bool {
	mode := cmp.Or(dsn.setting("sslmode"), getenv("PGSSLMODE"))
	issuer := cmp.Or(dsn.setting("sslrootcert"), getenv("PGSSLROOTCERT"))
	return mode == "verify-ca" && issuer == ""
}
