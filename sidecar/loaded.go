package sidecar

import (
	"cmp"
	"sync/atomic"

	"ringside/cache"
	"ringside/sidecar/config"
	"ringside/sidecar/proxy"
	"ringside/sidecar/topology"
)

// loadedConfig is the configuration as it was last taken over. It supplies what a topology does not say of a server,
// above all the passwords. Any goroutine may read it; only Reload replaces it.
type loadedConfig struct {
	file   atomic.Pointer[config.Config]
	access atomic.Pointer[access]
}

func newLoadedConfig(cfg *config.Config) (*loadedConfig, error) {
	a, err := newAccess(cfg)
	if err != nil {
		return nil, err
	}
	l := &loadedConfig{}
	l.store(cfg, a)
	return l, nil
}

func (l *loadedConfig) store(cfg *config.Config, a *access) {
	l.access.Store(a)
	l.file.Store(cfg)
}

func (l *loadedConfig) current() *config.Config { return l.file.Load() }

// dsn returns a shard's connection string. The topology's has no password, so the configuration's comes first.
func (l *loadedConfig) dsn(sh topology.Shard) string {
	return cmp.Or(string(l.current().Shard(sh.Name).DSN), sh.DSN)
}

// directDSN returns the connection string for work that needs a session of its own on a shard's server, which a
// transaction pooler does not give. It is dsn unless the shard has a direct_dsn.
func (l *loadedConfig) directDSN(sh topology.Shard) string {
	return cmp.Or(string(l.current().Shard(sh.Name).DirectDSN), sh.DirectDSN, l.dsn(sh))
}

func (l *loadedConfig) credentials(server string) proxy.Credentials {
	return l.access.Load().of(server)
}

func (l *loadedConfig) serverConfig(c topology.Cache) cache.ServerConfig {
	cred := l.credentials(c.Name)
	return cache.ServerConfig{
		Name: c.Name, Addr: c.Addr, Username: cred.Username, Password: cred.Password, TLS: cred.TLS, RunID: c.RunID,
	}
}
