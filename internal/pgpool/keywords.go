package pgpool

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// keyword says how ringside treats a connection keyword of libpq that pgx does not know, and would send to the server
// as a setting.
type keyword struct {
	// cure is empty if every value can be ignored, since none changes which server is reached or how securely.
	cure string
	// harmless are the values, in lower case, that can be ignored although the keyword has a cure.
	harmless []string
}

// libpqKeyword returns false for a name that is to go to the server.
func libpqKeyword(name, value string) (keyword, bool) {
	const noRevocationLists = "remove it, and name only trusted issuers in sslrootcert"
	switch name {
	case "keepalives", "keepalives_idle", "keepalives_interval", "keepalives_count", "fallback_application_name",
		"load_balance_hosts", "sslcompression", "sslkeylogfile", "gsslib", "gssdelegation":
		return keyword{}, true
	case "client_encoding": // any other value is the server's setting
		return keyword{}, value == "auto"
	case "hostaddr":
		return keyword{cure: "write the address or the name as host"}, true
	case "gssencmode":
		return keyword{"encrypt with sslmode instead", []string{"disable", "prefer"}}, true
	case "requiressl":
		return keyword{"write sslmode=require", []string{"0"}}, true
	case "ssl_min_protocol_version": // crypto/tls accepts 1.2 and 1.3
		return keyword{"set it on the server instead", []string{"tlsv1", "tlsv1.1", "tlsv1.2"}}, true
	case "ssl_max_protocol_version":
		return keyword{"set it on the server instead", []string{"tlsv1.3"}}, true
	case "sslcrl", "sslcrldir":
		return keyword{cure: noRevocationLists}, true
	case "requirepeer":
		return keyword{cure: "remove it, and let only the server write to the directory of its socket"}, true
	case "scram_client_key", "scram_server_key", "oauth_issuer", "oauth_client_id", "oauth_client_secret",
		"oauth_scope", "oauth_ca_file":
		return keyword{cure: "log in with a password or a client certificate"}, true
	}
	return keyword{}, false
}

// dropLibpqKeywords removes libpq's keywords from the start-up parameters. It returns an error, which shows no value,
// for one that cannot be ignored.
func dropLibpqKeywords(params map[string]string) error {
	for _, name := range slices.Sorted(maps.Keys(params)) {
		value := strings.ToLower(params[name])
		k, ofLibpq := libpqKeyword(name, value)
		if !ofLibpq {
			continue
		}
		ignorable := k.cure == "" || value == "" || slices.Contains(k.harmless, value)
		if !ignorable {
			return fmt.Errorf("has %s, which ringside cannot honour: %s", name, k.cure)
		}
		delete(params, name)
	}
	return nil
}
