package login

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// protocol30 is the only version spoken. Version 3.2 differs by longer cancel keys.
const protocol30 = 3 << 16

// parseStartup fills r from the body of a StartupMessage. The answer, which may be empty, must be sent before any other
// message. Errors are those of the client alone: they reveal nothing, so they need not wait for the password.
func (r *Request) parseStartup(version uint32, body []byte) (answer []byte, _ *Error) {
	if version>>16 != protocol30>>16 {
		return nil, &Error{
			Code:    codeNotSupported,
			Message: fmt.Sprintf("unsupported frontend protocol %d.%d: server supports 3.0", version>>16, version&0xffff),
		}
	}
	var extensions []string
	var options, replication string
	named := map[string]string{}
	for len(body) != 1 || body[0] != 0 {
		name, rest, _ := bytes.Cut(body, []byte{0})
		value, rest, ok := bytes.Cut(rest, []byte{0})
		if !ok || len(name) == 0 {
			return nil, violation("invalid startup packet layout: expected terminator as last byte")
		}
		body = rest
		switch name, value := string(name), string(value); {
		case name == "user":
			r.User = value
		case name == "database":
			r.Database = value
		case name == "options":
			options = value
		case name == "replication":
			replication = value
		case strings.HasPrefix(name, "_pq_."):
			extensions = append(extensions, name)
		default:
			named[strings.ToLower(name)] = value
		}
	}
	if r.User == "" {
		return nil, &Error{Code: codeInvalidAuthorization, Message: "no PostgreSQL user name specified in startup packet"}
	}
	r.Database = cmp.Or(r.Database, r.User)
	if !slices.Contains([]string{"", "0", "f", "false", "n", "no", "off"}, strings.ToLower(replication)) {
		return nil, &Error{
			Code: codeNotSupported, Message: "replication connections are not supported", Hint: "Connect to a shard itself.",
		}
	}
	var refusal *Error
	if r.Settings, refusal = parseOptions(options); refusal != nil {
		return nil, refusal
	}
	maps.Copy(r.Settings, named) // as in PostgreSQL, a parameter overrides an option
	for name := range r.Settings {
		if refusal := checkSetting(name); refusal != nil {
			return nil, refusal
		}
	}
	if version != protocol30 || len(extensions) > 0 {
		answer = negotiateVersion(extensions)
	}
	return answer, nil
}

// negotiateVersion returns the NegotiateProtocolVersion that declines a later version, and the extensions. Like
// PostgreSQL it sends the whole version, which libpq demands, though the protocol's description says the minor one.
func negotiateVersion(extensions []string) []byte {
	m := binary.BigEndian.AppendUint32([]byte{'v', 0, 0, 0, 0}, protocol30)
	m = binary.BigEndian.AppendUint32(m, uint32(len(extensions)))
	for _, name := range extensions {
		m = append(append(m, name...), 0)
	}
	binary.BigEndian.PutUint32(m[1:], uint32(len(m)-1))
	return m
}

// checkSetting refuses ringside's own settings, which would switch its guards off, and names that no setting can have.
func checkSetting(name string) *Error {
	invalid := func(r rune) bool {
		return r < 0x80 && (r < 'a' || r > 'z') && (r < '0' || r > '9') && r != '_' && r != '.' && r != '$'
	}
	switch {
	case name == "" || strings.ContainsFunc(name, invalid):
		return &Error{Code: codeSyntax, Message: fmt.Sprintf("invalid configuration parameter name %q", name)}
	case strings.HasPrefix(name, "ringside."):
		return &Error{
			Code: codeNoPrivilege, Message: fmt.Sprintf("permission denied to set parameter %q", name),
			Hint: "Settings that begin with \"ringside.\" are the sidecar's own: remove it from the connection's options.",
		}
	}
	return nil
}

// parseOptions reads the parameter "options": -c name=value, -cname=value and --name=value, with - for _ in a name.
func parseOptions(options string) (map[string]string, *Error) {
	settings := map[string]string{}
	for words := splitOptions(options); len(words) > 0; words = words[1:] {
		word, setting := words[0], ""
		switch {
		case word == "-c" && len(words) > 1:
			words = words[1:]
			word, setting = "-c "+words[0], words[0]
		case strings.HasPrefix(word, "-c"), strings.HasPrefix(word, "--"):
			setting = word[2:]
		}
		name, value, ok := strings.Cut(setting, "=")
		if !ok {
			return nil, &Error{
				Code: codeSyntax, Message: fmt.Sprintf("invalid startup option %q", word),
				Hint: `Write -c name=value or --name=value, and a \ before each space in a value.`,
			}
		}
		settings[strings.ToLower(strings.ReplaceAll(name, "-", "_"))] = value
	}
	return settings, nil
}

// splitOptions splits at white space. A backslash takes the next byte as it is.
func splitOptions(options string) (words []string) {
	var word []byte
	escaped := false
	for _, c := range []byte(options) {
		switch {
		case escaped:
			word, escaped = append(word, c), false
		case c == '\\':
			escaped = true
		case strings.IndexByte(" \t\n\v\f\r", c) < 0:
			word = append(word, c)
		case len(word) > 0:
			words, word = append(words, string(word)), word[:0]
		}
	}
	if len(word) > 0 {
		words = append(words, string(word))
	}
	return words
}
