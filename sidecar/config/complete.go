package config

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
)

// complete fills in what depends on the machine or on other settings.
func (c *Config) complete(d *decoder) {
	c.foldWords()
	if c.Name == "" && !d.has("name") {
		c.Name = strings.ToLower(d.machine.host)
		if !validName(c.Name) {
			d.fault("name", "name is missing, and the host name %q cannot stand in for it: %s", c.Name, nameRule)
		}
	}
	c.completeDataDir(d)
	c.completePostgres(d)
	d.relativeTLS(c.DefaultCache.TLS)
	for i := range c.Caches {
		c.completeCache(d, fmt.Sprintf("caches[%d]", i), &c.Caches[i])
	}
}

func (c *Config) completeDataDir(d *decoder) {
	const path = "data_dir"
	if c.DataDir == "" {
		c.DataDir = d.machine.stateDir(c.Name)
		if c.DataDir == "" {
			d.fault(path, "data_dir is missing, and neither STATE_DIRECTORY, XDG_STATE_HOME nor HOME is set to stand in for it")
		}
		return
	}
	// A sidecar that does not expand ~ and ${NAME} makes a directory of that very name. Without a catalog, it holds the
	// only copy of the topology.
	meant, literal := d.relative(c.DataDir), d.beside(d.written[path])
	switch {
	case meant != literal && exists(literal) && !exists(meant):
		c.DataDir = literal
		d.doubts[path] = fmt.Sprintf("the directory %q exists and stays in use: stop the sidecar and move it to %s",
			literal, meant)
	case strings.HasPrefix(c.DataDir, "~") && meant == literal:
		c.DataDir = meant
		d.doubts[path] = "its ~ is taken as it stands: only ~/ is expanded, and only if HOME is set"
	default:
		c.DataDir = meant
	}
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// stateDir is where programs keep what they know between two starts; each sidecar has a folder of its own.
func (m machine) stateDir(name string) string {
	if dir := m.getenv("STATE_DIRECTORY"); dir != "" { // systemd
		return dir
	}
	switch dir, home := m.getenv("XDG_STATE_HOME"), m.getenv("HOME"); {
	case dir != "":
		return filepath.Join(dir, "ringside", name)
	case m.root:
		return filepath.Join("/var/lib/ringside", name)
	case home != "":
		return filepath.Join(home, ".local/state/ringside", name)
	}
	return ""
}

// completeCache fills in a server's settings from its URL, and then from default_cache.
func (c *Config) completeCache(d *decoder, path string, s *Cache) {
	d.relativeTLS(s.TLS)
	s.PlainKeys = cmp.Or(s.PlainKeys, c.PlainKeys)
	if s.TLS == nil && c.DefaultCache.TLS != nil {
		own := *c.DefaultCache.TLS
		s.TLS = &own
	}
	if s.Addr != "" {
		s.takeAddress(d, path)
	}
	if s.Username == "" && s.Password == "" {
		s.Username, s.Password = c.DefaultCache.Username, c.DefaultCache.Password
	}
}

// loneLogin matches a URL whose login has no colon.
var loneLogin = regexp.MustCompile(`^[^:]*://[^:]*@`)

// takeAddress replaces Addr by host:port, and moves what else a URL says to the other fields.
func (c *Cache) takeAddress(d *decoder, path string) {
	at, text := path+".addr", c.Addr
	url, err := ParseCacheAddress(text)
	c.Addr = url.Addr
	if err != nil {
		d.fault(at, "%s %v", at, err)
		return
	}
	// In redis://user@host with a password beside it, the login is the user.
	if c.Password != "" && url.Username == "" && loneLogin.MatchString(text) {
		url.Username, url.Password = string(url.Password), ""
	}
	switch {
	case c.Password != "" && url.Password != "" && c.Password != url.Password:
		d.fault(at, "%s has another password than %s.password: remove one of them", at, path)
	case c.Username != "" && url.Username != "" && c.Username != url.Username:
		d.fault(at, "%s has another user than %s.username: remove one of them", at, path)
	case url.Username != "" && url.Password == "" && c.Password == "" && !d.failed[path+".password"]:
		d.fault(at, "%s has a user without a password: write redis://USER:PASSWORD@HOST, or set %s.password", at, path)
	}
	c.Username, c.Password = cmp.Or(c.Username, url.Username), cmp.Or(c.Password, url.Password)
	c.TLS = cmp.Or(c.TLS, url.TLS)
}
