package config

import (
	"regexp"
	"slices"
	"strconv"
	"strings"
)

var (
	// anyScheme matches the beginning of a URL, also of JDBC's.
	anyScheme = regexp.MustCompile(`^\s*(?i:jdbc:)?[A-Za-z][A-Za-z0-9+.-]*://`)
	// passwordLabel matches what stands before a password in the connection strings of other drivers, in JSON, and in a
	// command line of redis-cli.
	passwordLabel = regexp.MustCompile(
		`(?i)(pass?w\w*|pass|pwd|psw|auth|token|secret|scram_\w+_key)\s*=|password["']\s*:|password:\s|\s(-a|--pass)\s`)
	// hostsAndPorts matches what follows the login of a URL if that is well formed.
	hostsAndPorts = regexp.MustCompile(`^((\[[^\]]*\]|[\w.%-]*)(:[0-9]*)?,)*(\[[^\]]*\]|[\w.%-]*)(:[0-9]*)?($|[/?])`)
	// loginAndPort matches "user:password@host:port" and "user:password@host/database".
	loginAndPort = regexp.MustCompile(`(?s)^[^/]*:.*@[^@]*(:[0-9]|/)`)
)

// Redact returns one address, URL or connection string with its passwords masked. The text may be malformed or be meant
// for another driver; where the end of a password is in doubt, Redact masks too much rather than too little.
func Redact(text string) string {
	if uriScheme.MatchString(text) || isKeywordDSN(text) {
		return maskDSN(text)
	}
	return maskSpan(text)
}

// isKeywordDSN reports whether a text is a well-formed connection string of keywords in which libpq finds a password.
func isKeywordDSN(text string) bool {
	return checkKeyValues(text) == nil && strings.Contains(text, "password") && !dotNet.MatchString(text) &&
		!hasStrayPassword(text)
}

// maskSpan masks all that may be a password in a text of unknown form.
func maskSpan(text string) string {
	from, to := passwordSpan(text)
	if from == to {
		return text
	}
	return text[:from] + masked + text[to:]
}

// passwordSpan returns the part of a text that covers all that may be a password; from == to if there is none.
func passwordSpan(text string) (from, to int) {
	from, to = loginSpan(text)
	label := passwordLabel.FindStringIndex(text)
	if query := strings.IndexByte(text, '?'); query >= 0 && strings.Contains(text[query:], "%") &&
		(label == nil || label[1] > query) && isSecretParameter(text[query:]) {
		label = []int{query, query + 1} // the label may be percent-encoded
	}
	switch {
	case label == nil:
		return from, to
	case from == to:
		return label[1], len(text)
	}
	return min(from, label[1]), len(text)
}

// loginSpan returns where the password of "user:password@host" stands. It reaches to the last @, whatever lies between.
func loginSpan(text string) (from, to int) {
	begin := len(anyScheme.FindString(text))
	rest := text[begin:]
	at := strings.LastIndexByte(rest, '@')
	colon := strings.IndexByte(rest, ':')
	switch {
	case colon >= 0 && colon < at:
		return begin + colon + 1, begin + at
	case at >= 0 && !strings.Contains(strings.ToLower(text[:begin]), "postgres"):
		return begin, begin + at // to redis-cli, a login without a colon is the password
	case begin > 0 && colon >= 0 && !hostsAndPorts.MatchString(rest[at+1:]):
		return begin + colon + 1, len(text) // a URL that was cut off within its password
	}
	return 0, 0
}

// holdsPassword reports whether a text is unmistakably a URL or connection string with a password. Redact also masks
// what only may be one, such as the key "user:ada@example.com".
func holdsPassword(text string) bool {
	from, to := passwordSpan(text)
	return from < to && (strings.Contains(text, "://") || isSecret(text) || loginAndPort.MatchString(text))
}

// RedactIn returns a message without the passwords of the given addresses, URLs and connection strings, which the
// message may quote, as an error about a command line does.
func RedactIn(message string, texts []string) string {
	// The longest first: one password may be the beginning of another.
	texts = slices.SortedFunc(slices.Values(texts), func(a, b string) int { return len(b) - len(a) })
	for _, text := range texts {
		if !holdsPassword(text) {
			continue
		}
		from, to := passwordSpan(text)
		// The characters around the password keep a short one from matching ordinary words.
		before, after := text[max(from-1, 0):from], text[to:min(to+1, len(text))]
		plain := before + text[from:to] + after
		quoted := strconv.Quote(plain)
		shown := before + masked + after
		message = strings.NewReplacer(plain, shown, quoted[1:len(quoted)-1], shown).Replace(message)
	}
	return message
}
