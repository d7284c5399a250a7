package propose

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"syscall"

	"github.com/redis/go-redis/v9"

	"ringside/cache"
	"ringside/internal/deployment"
	"ringside/internal/each"
	"ringside/internal/redisinfo"
	"ringside/sidecar/topology"
)

// found is what a cache server has said of itself.
type found struct {
	facts  cache.Facts
	marker topology.Marker
	keys   map[int]int64 // of applications, by database; only those that have some
}

func (f found) keyCount() (all int64) {
	for _, n := range f.keys {
		all += n
	}
	return all
}

// errLogin says that a server does not accept the credentials.
var errLogin = errors.New("refuses the login")

// surveyServers asks all cache servers. It returns an error for each one that cannot be used, by its index.
func (d *draft) surveyServers(ctx context.Context, dep *deployment.Deployment) []error {
	errs := make([]error, len(d.servers))
	each.Parallel(d.servers, func(i int, _ server) {
		s := &d.servers[i]
		client := dep.Cache(s.Name, s.Addr, 0)
		defer func() { _ = client.Close() }() // it has only read
		if err := s.survey(ctx, client); err != nil {
			errs[i] = fmt.Errorf("the Redis server at %s %w", s.Addr, err)
		}
	})
	first := map[string]string{}
	for i, s := range d.servers {
		if other, twice := first[s.facts.RunID]; twice && errs[i] == nil {
			errs[i] = fmt.Errorf("%s and %s lead to the same Redis server: name each server once", other, s.Addr)
		}
		first[s.facts.RunID] = s.Addr
	}
	return errs
}

// survey fills s.found. The error continues a sentence that begins with the server.
func (s *server) survey(ctx context.Context, client *redis.Client) (err error) {
	if s.facts, err = cache.Examine(ctx, client); err != nil {
		return s.explain(err)
	}
	if err := unusable(s.facts); err != nil {
		return err
	}
	if s.marker, err = topology.ParseMarker(s.facts.Marker); err != nil {
		return fmt.Errorf("has a key %s that ringside has not written: rename it", topology.MarkerName)
	}
	info, err := client.Info(ctx, "keyspace").Result()
	if err != nil {
		return s.explain(err)
	}
	databases, err := redisinfo.Databases(info)
	if err != nil {
		return s.explain(err)
	}
	s.keys = map[int]int64{}
	for n, db := range databases {
		if db.Keys > 0 {
			s.keys[n] = db.Keys
		}
	}
	if s.keys[0], err = cache.CountKeys(ctx, client); err != nil {
		return s.explain(err)
	}
	if s.keys[0] == 0 {
		delete(s.keys, 0)
	}
	return nil
}

// unusable says why a server that answers cannot be a cache server; nil if it can.
func unusable(f cache.Facts) error {
	switch {
	case strings.Contains(f.Unfit, "sentinel mode"):
		return errIsSentinel
	case strings.Contains(f.Unfit, "cluster mode"):
		return errors.New("runs in cluster mode: ringside spreads keys itself, so give servers with `cluster-enabled no`")
	case f.Unfit != "":
		return errors.New("cannot be used: " + f.Unfit)
	case f.Replica:
		return errors.New("is a replica: give the address of its primary, which `INFO replication` tells")
	}
	return nil
}

// explain adds the likely cure to an error of talking to the server.
func (s *server) explain(err error) error {
	_, untrusted := errors.AsType[*tls.CertificateVerificationError](err)
	network, _ := errors.AsType[*net.OpError](err)
	text := err.Error()
	switch {
	case strings.Contains(text, "NOAUTH"):
		return fmt.Errorf("%w: it wants a password. Write redis://:PASSWORD@%s, or set %s",
			errLogin, s.Addr, cachePasswordVariable)
	case strings.Contains(text, "WRONGPASS"):
		return fmt.Errorf("%w: the user or the password is wrong", errLogin)
	case strings.Contains(text, "without any password configured"):
		return fmt.Errorf("%w: it has no password, so give none", errLogin)
	case strings.Contains(text, "ringside's own"):
		return errors.New("is a ringside sidecar: give the Redis servers behind it")
	case cache.IsMissing(err):
		// The reply is left out: Redis repeats the arguments of a command that it does not know, also those of AUTH.
		return errors.New("refuses INFO, GET or SCAN: allow them (docs/reference/requirements.md has the ACL)")
	case untrusted:
		return fmt.Errorf("cannot be trusted (%w): name the file of its authority in SSL_CERT_FILE", err)
	case network != nil && network.Op == "dial":
		return fmt.Errorf("cannot be reached (%w): start it, or correct the address", network.Err)
	case s.TLS != nil && !cache.Answered(err):
		return fmt.Errorf("does not answer over TLS (%w): if it has none, write redis:// for rediss://", err)
	case errors.Is(err, io.EOF), errors.Is(err, syscall.ECONNRESET):
		return errors.New("closes the connection: write rediss:// if it wants TLS; " +
			"if it is a proxy, give the servers behind it")
	}
	return fmt.Errorf("does not answer as expected: %w", err)
}

// maxScanned is how many key names of each server are compared with the proposed patterns.
const maxScanned = 1_000_000

// prefixUse is what a scan has found of keys that begin like a pattern.
type prefixUse struct {
	keys    map[string]int // by prefix
	partial bool           // a server has more keys than were read
}

// scanPrefixes counts the keys that begin with each of the prefixes, which end at their first or second colon.
func (d *draft) scanPrefixes(ctx context.Context, dep *deployment.Deployment, prefixes []string) (prefixUse, error) {
	use := prefixUse{keys: map[string]int{}}
	for _, prefix := range prefixes {
		use.keys[prefix] = 0
	}
	for _, s := range d.servers {
		client, scanned := dep.Cache(s.Name, s.Addr, d.spreadDatabase()), 0
		err := cache.EachPage(ctx, client, "", func(names []string) (bool, error) {
			for _, name := range names {
				use.count(name)
			}
			scanned += len(names)
			return scanned < maxScanned, nil
		})
		_ = client.Close() // it has only read
		if err != nil {
			return use, fmt.Errorf("the Redis server at %s %w", s.Addr, s.explain(err))
		}
		use.partial = use.partial || scanned >= maxScanned
	}
	return use, nil
}

func (u prefixUse) count(name string) {
	end := 0
	for range 2 {
		colon := strings.IndexByte(name[end:], ':')
		if colon < 0 {
			return
		}
		end += colon + 1
		if n, watched := u.keys[name[:end]]; watched {
			u.keys[name[:end]] = n + 1
		}
	}
}
