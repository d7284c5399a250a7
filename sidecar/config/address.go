package config

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"regexp"
	"strings"
)

// The ports of an address that names none.
const (
	cachePort    = "6379"
	redisPort    = "6380"
	adminPort    = "6381"
	gossipPort   = "7946"
	postgresPort = "6432"
)

var (
	hostName = regexp.MustCompile(`^[\w.-]+$`)
	digits   = regexp.MustCompile(`^[0-9]+$`)
	// passwordParameter matches a password in the query of a URL. An @ after it does not end a login.
	passwordParameter = regexp.MustCompile(`(?i)[?&]password=`)
)

// ParseCacheAddress reads the address of a cache server: host, host:port, or a redis:// or rediss:// URL. It sets Addr
// to host:port, Weight to its default, and Username, Password and TLS as far as the URL gives them. As for redis-cli, a
// login without a colon is the password.
//
// The error continues the name of the key or flag, as in `--redis is "x": ...`, and holds no password.
func ParseCacheAddress(text string) (Cache, error) {
	var c Cache
	c.setDefaults()
	text = strings.TrimSpace(text)
	var err error
	if scheme := anyScheme.FindString(text); scheme != "" {
		err = c.setURL(strings.ToLower(scheme), text[len(scheme):])
	} else {
		c.Addr = withPort(text, cachePort)
		err = checkHostPort(c.Addr)
	}
	if err != nil {
		return Cache{}, fmt.Errorf("is %q: %w", Redact(text), err)
	}
	return c, nil
}

// setURL takes the server's address, credentials and use of TLS from a URL. The login ends at the last @, so a password
// needs no escapes but for %.
func (c *Cache) setURL(scheme, rest string) error {
	const noParameters = "the URL takes no parameters: write redis://USER:PASSWORD@HOST:PORT, or rediss:// for TLS"
	switch scheme {
	case "redis://", "valkey://":
	case "rediss://", "valkeys://":
		c.TLS = &TLS{}
	default:
		return errors.New("a cache server is host:port, or a redis:// or rediss:// URL")
	}
	if passwordParameter.MatchString(rest) {
		return errors.New(noParameters)
	}
	if at := strings.LastIndexByte(rest, '@'); at >= 0 {
		if err := c.setLogin(rest[:at]); err != nil {
			return err
		}
		rest = rest[at+1:]
	}
	rest, query, _ := strings.Cut(rest, "?")
	host, database, _ := strings.Cut(rest, "/")
	c.Addr = withPort(strings.Replace(host, "%25", "%", 1), cachePort) // the zone of an IPv6 address
	if err := checkHostPort(c.Addr); err != nil {
		return err
	}
	switch {
	case query != "" && query != "db=0":
		return errors.New(noParameters)
	case database != "" && database != "0":
		return errors.New("ringside uses a server with all its databases: end the URL after the port, " +
			"and let the application select its database on the sidecar")
	}
	return nil
}

func (c *Cache) setLogin(login string) error {
	user, password, found := strings.Cut(login, ":")
	if !found {
		user, password = "", user
	}
	user, userErr := url.PathUnescape(user)
	password, passwordErr := url.PathUnescape(password)
	if userErr != nil || passwordErr != nil {
		return errors.New("a % in the user or password of a URL is written as %25")
	}
	if user == "default" && password == "" {
		return nil // a connection that does not log in is that user's
	}
	c.Username, c.Password = user, Secret(password)
	return nil
}

// withPort adds the port to a host name or IP address that has none. It returns any other text as it is.
func withPort(text, port string) string {
	host := text
	if strings.HasPrefix(text, "[") && strings.HasSuffix(text, "]") {
		host = text[1 : len(text)-1]
	}
	if !validHost(host) || digits.MatchString(host) {
		return text
	}
	return net.JoinHostPort(host, port)
}

func validHost(host string) bool {
	_, err := netip.ParseAddr(host)
	return err == nil || hostName.MatchString(host)
}

// checkHostPort wants host:port of another machine. The error does not quote the text.
func checkHostPort(text string) error {
	host, port, err := net.SplitHostPort(text)
	if err != nil || !validHost(host) {
		return errors.New("it must be host:port, such as 10.0.0.1:6379")
	}
	_, err = parsePort(port, 1)
	return err
}

// checkAddr is checkHostPort with an error that continues the name of a key.
func checkAddr(text string) error {
	if err := checkHostPort(text); err != nil {
		return fmt.Errorf("is %q: %w", Redact(text), err)
	}
	return nil
}
