package config

import (
	"errors"
	"fmt"
	"net/url"
	"regexp"
	"strings"
)

var (
	// placeholder matches the escape $${, and ${...} with any content.
	placeholder = regexp.MustCompile(`\$\$\{|\$\{[^}]*\}`)
	// patternPlaceholder is placeholder for a keyspace's pattern, in which "usd${id}" is a dollar sign and a field.
	patternPlaceholder = regexp.MustCompile(`\$?\$\{[A-Z_][A-Z0-9_]*(:[-?][^}]*)?\}`)
	// variable takes a placeholder apart into the name, ":-" or ":?", and what follows that.
	variable = regexp.MustCompile(`^\$\{([A-Za-z_]\w*)(?:(:[-?])([^{}]*))?\}$`)
)

// quoter returns the value of a variable as it must be written between two texts.
type quoter func(before, value, after string) string

func verbatim(_, value, _ string) string { return value }

// expand replaces ${NAME} and ${NAME:-default}, and $${ by ${. It does not look into the values. The error continues
// the name of a key, and quotes nothing of the text but the name of a variable.
func expand(text string, placeholders *regexp.Regexp, getenv func(string) string, quote quoter) (string, error) {
	var out strings.Builder
	end := 0
	for _, at := range placeholders.FindAllStringIndex(text, -1) {
		out.WriteString(text[end:at[0]])
		end = at[1]
		found := text[at[0]:end]
		if strings.HasPrefix(found, "$$") {
			out.WriteString(found[1:])
			continue
		}
		m := variable.FindStringSubmatch(found)
		if m == nil {
			return "", errors.New("has a ${...} that is neither ${NAME} nor ${NAME:-default}: for a literal ${, write $${")
		}
		value := getenv(m[1])
		if value == "" {
			if m[2] != ":-" {
				return "", unsetError(m[1])
			}
			value = m[3]
		}
		out.WriteString(quote(out.String(), value, text[end:]))
	}
	return out.String() + text[end:], nil
}

func unsetError(name string) error {
	return fmt.Errorf("refers to the environment variable %s, which is not set or empty", name)
}

// escapePlaceholders is the inverse of expand for a value without variables.
func escapePlaceholders(text string, isPattern bool) string {
	if isPattern {
		return patternPlaceholder.ReplaceAllStringFunc(text, func(found string) string {
			return strings.Replace(found, "${", "$${", 1)
		})
	}
	return strings.ReplaceAll(text, "${", "$${")
}

// quoteInURL percent-encodes a value that stands in the login of a URL or is the value of a parameter. Elsewhere a
// value may bring its own punctuation, as in redis://${HOST_AND_PORT}.
func quoteInURL(before, value, after string) string {
	scheme := anyScheme.FindString(before)
	if scheme == "" {
		return value
	}
	before, after = before[len(scheme):], placeholder.ReplaceAllString(after, "")
	authority := after[:strings.IndexAny(after+"/", "/?")]
	_, query, _ := strings.Cut(before, "?")
	switch {
	case !strings.ContainsAny(before, "/?") && strings.Contains(authority, "@"):
		user, password, both := strings.Cut(value, ":")
		if both && uriScheme.MatchString(scheme) && before == "" && after[0] == '@' {
			return percentEncode(user) + ":" + percentEncode(password) // postgres://${LOGIN}@host
		}
		return percentEncode(value)
	case strings.LastIndexByte(query, '=') > strings.LastIndexByte(query, '&'):
		return percentEncode(value)
	}
	return value
}

func percentEncode(text string) string {
	return strings.ReplaceAll(url.QueryEscape(text), "+", "%20") // to libpq, + is no space
}

var (
	// endsInValue matches a connection string of keywords that is cut off within a value, and captures that value.
	endsInValue = regexp.MustCompile(`(?s)^(?:\s*\w+\s*=\s*(?:'(?:[^'\\]|\\.)*'|(?:[^\s'\\]|\\.)+\s))*` +
		`\s*\w+\s*=\s*('(?:[^'\\]|\\.)*|(?:[^\s'\\]|\\.)*)$`)
	keywordSpecial = regexp.MustCompile(`[\s\v'\\]`)
)

// quoteInDSN escapes a value for its place in a connection string of either form.
func quoteInDSN(before, value, after string) string {
	m := endsInValue.FindStringSubmatch(before)
	switch {
	case m == nil:
		return quoteInURL(before, value, after)
	case m[1] == "" && value == "" && strings.HasPrefix(after, " "):
		return "''" // else the next setting would be the value
	}
	return keywordSpecial.ReplaceAllString(value, `\$0`)
}
