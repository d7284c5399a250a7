package config

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"os"
	"slices"

	"ringside/internal/each"
)

// sources are the files that a configuration was read from, or that it names. The zero value has none.
type sources struct {
	digests map[string][sha256.Size]byte // by the file's path
	named   map[string][]string          // the files that clients of servers will read, by the path of the value
}

// Files returns the files that the configuration depends on, each with the SHA-256 of what it held: the file of Load,
// those of file:, certificates and keys, and the password files of connection strings.
func (c *Config) Files() map[string][sha256.Size]byte { return maps.Clone(c.sources.digests) }

func (s *sources) note(file string, content []byte) {
	if s.digests == nil {
		s.digests = map[string][sha256.Size]byte{}
	}
	s.digests[file] = sha256.Sum256(content)
}

// noteNamed reads the files that the value at path names. Their readers report those that cannot be read.
func (s *sources) noteNamed(path string, files ...string) {
	for _, file := range files {
		if info, err := os.Stat(file); err != nil || !info.Mode().IsRegular() { // a pipe can be read only once
			continue
		}
		if content, err := readFile(file, maxFile); err == nil {
			s.note(file, content)
			if s.named == nil {
				s.named = map[string][]string{}
			}
			s.named[path] = append(s.named[path], file)
		}
	}
}

// renewedSince returns the paths of the values that name a file whose content has changed.
func (s sources) renewedSince(before sources) []string {
	renewed := func(file string) bool {
		was, known := before.digests[file]
		return known && was != s.digests[file]
	}
	return each.Filter(slices.Sorted(maps.Keys(s.named)), func(path string) bool {
		return slices.ContainsFunc(s.named[path], renewed)
	})
}

// noteCertificates adds the files of the cache servers' TLS settings and of the connection strings.
func (c *Config) noteCertificates() {
	ofTLS := func(path string, t *TLS) {
		if t != nil {
			c.sources.noteNamed(path, t.CA, t.Cert, t.Key)
		}
	}
	ofDSN := func(path string, d DSN) {
		c.sources.noteNamed(path, d.setting("sslrootcert"), d.setting("sslcert"), d.setting("sslkey"), d.setting("passfile"))
	}
	ofTLS("default_cache.tls", c.DefaultCache.TLS)
	for i, s := range c.Caches {
		ofTLS(fmt.Sprintf("caches[%d].tls", i), s.TLS)
	}
	ofDSN("catalog.dsn", c.Catalog.DSN)
	for i, s := range c.Shards {
		ofDSN(fmt.Sprintf("shards[%d].dsn", i), s.DSN)
		ofDSN(fmt.Sprintf("shards[%d].direct_dsn", i), s.DirectDSN)
		for j, replica := range s.Replicas {
			ofDSN(fmt.Sprintf("shards[%d].replicas[%d]", i, j), replica)
		}
	}
}
