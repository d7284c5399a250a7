package sidecar

import (
	"sync"
	"sync/atomic"

	"ringside/cache"
	"ringside/internal/deployment"
	"ringside/sidecar/config"
	"ringside/sidecar/proxy"
	"ringside/sidecar/topology"
)

// loadedConfig is the configuration as it was last taken over. It supplies what a topology does not say of a server,
// above all the passwords. Any goroutine may read it; only Reload replaces it.
type loadedConfig struct {
	file   atomic.Pointer[config.Config]
	access atomic.Pointer[deployment.Access]

	reloading sync.Mutex // held during a reload
	watch     fileWatch  // guarded by reloading
}

func newLoadedConfig(cfg *config.Config) (*loadedConfig, error) {
	a, err := deployment.NewAccess(cfg)
	if err != nil {
		return nil, err
	}
	l := &loadedConfig{watch: fileWatch{read: cfg.Files()}}
	l.store(cfg, a)
	return l, nil
}

func (l *loadedConfig) store(cfg *config.Config, a *deployment.Access) {
	l.access.Store(a)
	l.file.Store(cfg)
}

func (l *loadedConfig) current() *config.Config { return l.file.Load() }

func (l *loadedConfig) dsn(sh topology.Shard) string { return deployment.DSN(l.current(), sh) }

func (l *loadedConfig) directDSN(sh topology.Shard) string {
	return deployment.DirectDSN(l.current(), sh)
}

func (l *loadedConfig) credentials(server string) proxy.Credentials {
	return proxy.Credentials(l.access.Load().Of(server))
}

func (l *loadedConfig) serverConfig(c topology.Cache) cache.ServerConfig {
	return serverConfig(l.access.Load(), c)
}

func serverConfig(a *deployment.Access, c topology.Cache) cache.ServerConfig {
	cred := a.Of(c.Name)
	return cache.ServerConfig{
		Name: c.Name, Addr: c.Addr, Username: cred.Username, Password: cred.Password, TLS: cred.TLS, RunID: c.RunID,
	}
}
