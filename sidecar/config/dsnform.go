package config

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
)

var (
	anyCaseScheme = regexp.MustCompile(`^(?i)postgres(ql)?://`)
	// withDriver matches the scheme of SQLAlchemy's "postgresql+psycopg2://".
	withDriver = regexp.MustCompile(`^(?i)postgres(?:ql)?(\+\w+)://`)
	// dotNet matches the first setting of "Host=h;Database=app".
	dotNet = regexp.MustCompile(
		`^(Password|(?i:host|server|data source|user ?id|username|database|port))\s*=[^'\s;]*;\s*[\w ]+=`)
	// knownParameter matches the beginning of a parameter of libpq. What follows may have an @ of its own.
	knownParameter = regexp.MustCompile(
		`(?i)[?&] *(user|dbname|host|options|passfile|service\w*|` +
			`\w*(password|application_name|secret)|ssl\w+|krb\w+|\w*%[\w%]+) *=`)
	unsafeInLogin = regexp.MustCompile(`[^\w.~!$&'()*+,;=:%-]`)
)

// ParseDSN reads a connection string as people type it, and returns it as the driver needs it. It refuses the forms in
// which the driver would take a password for a host or a database, and print it. The error continues the name of the
// key or flag, and quotes nothing that follows the scheme.
func ParseDSN(text string) (DSN, error) {
	const write = "write postgres://USER:PASSWORD@HOST:PORT/DATABASE"
	dsn := strings.TrimLeft(text, " \t\r\n")
	if scheme := anyCaseScheme.FindString(dsn); scheme != "" {
		dsn = escapeLogin(strings.ToLower(scheme) + strings.TrimSpace(dsn[len(scheme):]))
	}
	switch {
	case strings.HasPrefix(strings.ToLower(dsn), "jdbc:"):
		return "", errors.New("is a JDBC URL: " + write)
	case withDriver.MatchString(dsn):
		return "", fmt.Errorf("names a driver, as for SQLAlchemy: leave out %q", withDriver.FindStringSubmatch(dsn)[1])
	case dotNet.MatchString(dsn):
		return "", errors.New("has semicolons between its settings, as for .NET: " + write)
	}
	if err := checkDSN(dsn); err != nil {
		return "", err
	}
	if hasStrayPassword(dsn) {
		return "", errors.New("has a password within another of its parts: " + write)
	}
	if uriScheme.MatchString(dsn) && slices.ContainsFunc(splitURI(dsn).query, isFragment) {
		return "", errors.New("has a parameter without =: an & in a password is written as %26")
	}
	return DSN(dsn), nil
}

// ParseSharedDSN is ParseDSN for a connection string that is to stand in the topology, where no password may.
func ParseSharedDSN(text string) (string, error) {
	dsn, err := ParseDSN(text)
	if err != nil {
		return "", err
	}
	if dsn.HasPassword() {
		return "", errors.New("carries a password, which must not travel: put the shard with its password under shards " +
			"in every sidecar's file, and then add it without the password")
	}
	return string(dsn), nil
}

// isFragment reports whether a parameter of a URI is only the rest of the one before it, which has an unescaped &.
func isFragment(parameter string) bool { return !strings.Contains(parameter, "=") }

// hasStrayPassword reports whether a password stands in the host, the database or another setting, as in
// "host= password=x", "postgres://h/app;password=x" and "DATABASE_URL=postgres://u:x@h/app".
func hasStrayPassword(dsn string) bool {
	if uriScheme.MatchString(dsn) {
		u := splitURI(dsn)
		user, _, _ := strings.Cut(u.login, ":")
		return isSecret(user) || isSecret(u.location)
	}
	return slices.ContainsFunc(keyValue.FindAllStringSubmatch(dsn, -1), func(m []string) bool {
		return isSecret(m[0]) && !isSecret(m[1]+"=") && m[1] != "options" // -c password_encryption=md5
	})
}

// escapeLogin percent-encodes the characters of a URI's login at which the driver would end it: it reads the password
// "p@ss/word" as a password, a host and a database. It changes no URI that can be meant as the driver reads it.
func escapeLogin(dsn string) string {
	scheme := uriScheme.FindString(dsn)
	if scheme == "" {
		return dsn
	}
	head, parameters := cutParameters(dsn[len(scheme):])
	at := strings.LastIndexByte(head, '@')
	switch {
	case !strings.ContainsAny(head, "@/"): // the driver would look for the end of a login in the parameters
		return scheme + head + strings.ReplaceAll(parameters, "@", "%40")
	case at < 0 || atMayBeData(head):
		return dsn
	}
	return scheme + unsafeInLogin.ReplaceAllStringFunc(head[:at], percentEncode) + head[at:] + parameters
}

// cutParameters cuts a URI without its scheme before the first parameter that libpq knows.
func cutParameters(rest string) (head, parameters string) {
	for _, at := range knownParameter.FindAllStringIndex(rest, -1) {
		head, parameters = rest[:at[0]], rest[at[0]:]
		inQuery := parameters[0] == '?' || strings.Contains(head, "?")
		if inQuery && hostsAndPorts.MatchString(head[strings.LastIndexByte(head, '@')+1:]) { // else it is in the password
			return head, parameters
		}
	}
	return rest, ""
}

// atMayBeData reports whether the last @ of a URI without its scheme can belong to the database or a parameter, as in
// "u:p@host/my@db". It cannot if a port or a database follows it, or if no well-formed host precedes it.
func atMayBeData(head string) bool {
	last := strings.LastIndexByte(head, '@')
	driver := strings.IndexAny(head, "@/")
	if last < 0 || driver == last {
		return false
	}
	if !strings.Contains(head[:last], ":") {
		return strings.ContainsAny(head[:last], "/?") // there is no password
	}
	hosts := head
	if head[driver] == '@' {
		hosts = head[driver+1:]
	}
	return hostsAndPorts.MatchString(hosts) && !strings.ContainsAny(head[last:], ":/")
}

// isAmbiguous reports whether a URI can also be read as one with an unescaped password.
func isAmbiguous(dsn DSN) bool {
	scheme := uriScheme.FindString(string(dsn))
	head, _ := cutParameters(string(dsn)[len(scheme):])
	return scheme != "" && atMayBeData(head) && strings.Contains(head[:strings.LastIndexByte(head, '@')], ":")
}
