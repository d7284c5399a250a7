package deployment

import (
	"cmp"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os"

	"ringside/sidecar/config"
)

// Credentials are what a client needs of a cache server besides its address.
type Credentials struct {
	Username, Password string
	TLS                *tls.Config // nil: plain TCP
}

// Access holds the credentials of the cache servers. It is immutable, and gives out the same *tls.Config for a server
// each time.
type Access struct {
	common Credentials // for the servers that the configuration does not list
	own    map[string]Credentials
	tls    map[tlsKey]*tls.Config
}

// NewAccess reads the certificates. The error points to the line of the configuration that names an unusable file.
func NewAccess(cfg *config.Config) (*Access, error) { return (&Access{}).Reloaded(cfg) }

// Reloaded returns the Access for a reloaded configuration. It keeps each *tls.Config whose settings and files are the
// same, since a new one replaces a server's connections.
func (a *Access) Reloaded(cfg *config.Config) (*Access, error) {
	l := tlsLoader{cfg: cfg, files: cfg.Files(), former: a.tls, loaded: map[tlsKey]*tls.Config{}}
	d := &cfg.DefaultCache
	next := &Access{
		common: Credentials{Username: d.Username, Password: string(d.Password), TLS: l.load("default_cache.tls", d.TLS)},
		own:    map[string]Credentials{},
		tls:    l.loaded,
	}
	for i := range cfg.Caches {
		c := &cfg.Caches[i]
		cred := next.common
		if c.Username != "" || c.Password != "" {
			cred.Username, cred.Password = c.Username, string(c.Password)
		}
		cred.TLS = l.load(fmt.Sprintf("caches[%d].tls", i), c.TLS)
		next.own[c.Name] = cred
	}
	return next, config.Join(l.errs...)
}

// Of returns the credentials of the cache server of that name, which the configuration need not list.
func (a *Access) Of(server string) Credentials {
	if cred, ok := a.own[server]; ok {
		return cred
	}
	return a.common
}

// tlsLoader makes one tls.Config of each different setting.
type tlsLoader struct {
	cfg            *config.Config
	files          map[string][sha256.Size]byte
	former, loaded map[tlsKey]*tls.Config
	errs           []error
}

// tlsKey is a setting, with the digests of its files.
type tlsKey struct {
	config.TLS
	ca, cert, key [sha256.Size]byte
}

func (l *tlsLoader) load(path string, t *config.TLS) *tls.Config {
	if t == nil {
		return nil
	}
	key := tlsKey{*t, l.files[t.CA], l.files[t.Cert], l.files[t.Key]}
	if c := cmp.Or(l.loaded[key], l.former[key]); c != nil {
		l.loaded[key] = c
		return c
	}
	// Reconnecting is common (idle connections are closed), and a resumed session spares the server the costly part of it.
	c := &tls.Config{MinVersion: tls.VersionTLS12, ServerName: t.ServerName, ClientSessionCache: tls.NewLRUClientSessionCache(0)}
	l.loaded[key] = c
	if t.CA != "" {
		pool, err := authorities(t.CA)
		if err != nil {
			l.fault(path+".ca", err)
		}
		c.RootCAs = pool
	}
	if t.Cert != "" {
		pair, err := tls.LoadX509KeyPair(t.Cert, t.Key)
		if err != nil {
			l.fault(path+".cert", err)
		}
		c.Certificates = []tls.Certificate{pair}
	}
	return c
}

func (l *tlsLoader) fault(path string, err error) {
	l.errs = append(l.errs, l.cfg.At(path, fmt.Errorf("%s: %w", path, err)))
}

func authorities(file string) (*x509.CertPool, error) {
	text, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	pool := x509.NewCertPool()
	if !pool.AppendCertsFromPEM(text) {
		return nil, errors.New("there is no PEM certificate in " + file)
	}
	return pool, nil
}
