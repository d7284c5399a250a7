package config

import (
	"net/url"
	"regexp"
	"slices"
	"strings"
)

// CheckDSN says what is wrong with a connection string that does not come from a file.
func CheckDSN(dsn string) error { return checkDSN(escapeLogin(dsn)) }

// HasPassword reports whether the connection string carries a password.
func (d DSN) HasPassword() bool {
	dsn := escapeLogin(string(d))
	if !uriScheme.MatchString(dsn) {
		return slices.ContainsFunc(keyValue.FindAllString(dsn, -1), isSecret)
	}
	if _, err := parseURI(dsn); err != nil || hasStrayPassword(dsn) {
		return true // it would not have passed the checks; trust nothing of it
	}
	u := splitURI(dsn)
	return strings.Contains(u.login, ":") || slices.ContainsFunc(u.query, isSecretParameter)
}

// Bare returns the connection string without its passwords: what may stand in the topology, which travels.
func (d DSN) Bare() string {
	dsn := escapeLogin(string(d))
	if !uriScheme.MatchString(dsn) {
		return strings.TrimSpace(keyValue.ReplaceAllStringFunc(dsn, func(setting string) string {
			if isSecret(setting) {
				return ""
			}
			return setting
		}))
	}
	if _, err := parseURI(dsn); err != nil || hasStrayPassword(dsn) {
		return "" // it would not have passed the checks; show nothing
	}
	u := splitURI(dsn)
	if user, _, ok := strings.Cut(u.login, ":"); ok {
		u.login = user + "@"
	}
	u.query = slices.DeleteFunc(u.query, isSecretParameter)
	return u.String()
}

// setting returns the value of a keyword, or of a URI's parameter; empty if there is none.
func (d DSN) setting(key string) (value string) {
	if uriScheme.MatchString(string(d)) {
		if u, err := parseURI(string(d)); err == nil {
			value = u.Query().Get(key)
		}
		return value
	}
	for _, m := range keyValue.FindAllStringSubmatch(string(d), -1) {
		if m[1] == key {
			value = strings.Trim(m[2], "'")
		}
	}
	return value
}

// maskDSN masks passwords. Of a text that it does not understand, it shows nothing.
func maskDSN(dsn string) string {
	switch {
	case dsn == "":
		return ""
	case uriScheme.MatchString(dsn):
		if escaped := escapeLogin(dsn); checkDSN(escaped) == nil && !hasStrayPassword(escaped) {
			return maskURI(escaped)
		}
		return maskSpan(dsn)
	case checkKeyValues(dsn) == nil:
		return keyValue.ReplaceAllStringFunc(dsn, func(setting string) string {
			if isSecret(setting) {
				return maskValue(setting)
			}
			return setting
		})
	}
	return masked
}

// maskURI masks the secret parameters, and all between the first colon and the last @: a password with an unescaped /
// or @ reaches further than the driver reads it.
func maskURI(dsn string) string {
	u := splitURI(dsn)
	for i, parameter := range u.query {
		if isSecretParameter(parameter) {
			u.query[i] = maskValue(parameter)
			if slices.ContainsFunc(u.query[i+1:], isFragment) {
				u.query = u.query[:i+1]
				break
			}
		}
	}
	rest := strings.TrimPrefix(u.String(), u.scheme)
	if at := strings.LastIndexByte(rest, '@'); at >= 0 {
		if user, _, ok := strings.Cut(rest[:at], ":"); ok {
			rest = user + ":" + masked + rest[at:]
		}
	}
	return u.scheme + rest
}

func maskValue(setting string) string {
	key, _, _ := strings.Cut(setting, "=")
	return key + "=" + masked
}

// secretKey matches the key of a setting that holds a password, also as other drivers spell it. The last three are
// libpq's, from version 18.
var secretKey = regexp.MustCompile(
	`(?i)(pass?w\w*|\bpass|pwd|\bpsw|oauth_client_secret|scram_client_key|scram_server_key)\s*=`)

// loginInValue matches a setting whose value is a URL or a host with a password before it.
var loginInValue = regexp.MustCompile(`(?s)://[^:]*:.*@|^host\s*=[^/]*:.*@`)

// isSecret reports whether key=value holds a password. It looks at the value too, because a slip can put the password
// there: "host= password=x", .NET's "Host=h;Password=x" and "URL=postgres://u:x@h" are each one setting.
func isSecret(setting string) bool {
	return secretKey.MatchString(setting) || loginInValue.MatchString(setting)
}

// isSecretParameter is isSecret for a parameter of a URI, whose key may be percent-encoded as well as its value.
func isSecretParameter(parameter string) bool {
	decoded, err := url.PathUnescape(parameter)
	return err != nil || isSecret(decoded)
}

// uri is a connection URI in its parts, none of them decoded.
type uri struct {
	scheme   string   // with its "://"
	login    string   // "user@", "user:password@", or empty
	location string   // hosts, ports and database
	query    []string // each key=value
}

// splitURI splits where libpq and the driver do, which is not where net/url does: # means nothing to them, and only a /
// ends the search for the @ of the login.
func splitURI(dsn string) uri {
	u := uri{scheme: uriScheme.FindString(dsn)}
	rest := dsn[len(u.scheme):]
	end := loginEnd(rest)
	u.login = rest[:end]
	location, query, _ := strings.Cut(rest[end:], "?")
	u.location = location
	u.query = strings.FieldsFunc(query, func(r rune) bool { return r == '&' })
	return u
}

// loginEnd returns the length of the login, with its @, in a URI without its scheme.
func loginEnd(rest string) int {
	authority, _, _ := strings.Cut(rest, "/")
	login, after, found := strings.Cut(authority, "@")
	if _, query, _ := strings.Cut(login, "?"); !found || isSecret(query) {
		return 0 // in "host?password=a@b" the @ was meant as part of the password
	}
	hosts, _, _ := strings.Cut(after, "?")
	return len(login) + 1 + strings.LastIndexByte(hosts, '@') + 1 // no host has an @: it is the login's
}

func (u uri) String() string {
	text := u.scheme + u.login + u.location
	if len(u.query) > 0 {
		text += "?" + strings.Join(u.query, "&")
	}
	return text
}
