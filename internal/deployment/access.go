package deployment

import (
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
}

// NewAccess reads the certificates. The error points to the line of the configuration that names an unusable file.
func NewAccess(cfg *config.Config) (*Access, error) {
	l := tlsLoader{cfg: cfg, loaded: map[config.TLS]*tls.Config{}}
	d := &cfg.DefaultCache
	a := &Access{
		common: Credentials{Username: d.Username, Password: string(d.Password), TLS: l.load("default_cache.tls", d.TLS)},
		own:    map[string]Credentials{},
	}
	for i := range cfg.Caches {
		c := &cfg.Caches[i]
		cred := a.common
		if c.Username != "" || c.Password != "" {
			cred.Username, cred.Password = c.Username, string(c.Password)
		}
		cred.TLS = l.load(fmt.Sprintf("caches[%d].tls", i), c.TLS)
		a.own[c.Name] = cred
	}
	return a, config.Join(l.errs...)
}

// Reloaded returns the Access for a reloaded configuration. The servers of the cluster keep their credentials: a new
// *tls.Config would replace their connections.
func (a *Access) Reloaded(cfg *config.Config, inCluster []string) (*Access, error) {
	next, err := NewAccess(cfg)
	if err != nil {
		return nil, err
	}
	next.common = a.common
	for _, name := range inCluster {
		next.own[name] = a.Of(name)
	}
	return next, nil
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
	cfg    *config.Config
	loaded map[config.TLS]*tls.Config
	errs   []error
}

func (l *tlsLoader) load(path string, t *config.TLS) *tls.Config {
	if t == nil {
		return nil
	}
	if c, ok := l.loaded[*t]; ok {
		return c
	}
	// Reconnecting is common (idle connections are closed), and a resumed session spares the server the costly part of it.
	c := &tls.Config{MinVersion: tls.VersionTLS12, ServerName: t.ServerName, ClientSessionCache: tls.NewLRUClientSessionCache(0)}
	l.loaded[*t] = c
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
