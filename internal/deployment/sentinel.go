package deployment

import (
	"context"
	"crypto/tls"
	"time"

	"ringside/internal/each"
	"ringside/internal/sentinel"
	"ringside/sidecar/config"
)

// sentinelTimeout is the least time that a Sentinel has to answer.
const sentinelTimeout = time.Second

// listed returns the entry of a cache server; the zero value if cfg has none.
func listed(cfg *config.Config, server string) config.Cache {
	listed, _ := each.Find(cfg.Caches, func(c config.Cache) bool { return c.Name == server })
	return listed
}

// ListedAddr returns the addr that cfg has for a cache server, or "".
func ListedAddr(cfg *config.Config, server string) string { return listed(cfg, server).Addr }

// Sentinels returns the Sentinels that cfg names for a cache server, and whether it names any. They use the server's
// TLS settings, which the caller supplies.
func Sentinels(cfg *config.Config, server string, tlsConfig *tls.Config) (sentinel.Group, bool) {
	s := listed(cfg, server).Sentinel
	if s == nil {
		return sentinel.Group{}, false
	}
	return sentinel.Group{
		Master: s.Master, Addrs: s.Addrs, Username: s.Username, Password: string(s.Password), TLS: tlsConfig,
		Timeout: max(sentinelTimeout, cfg.Limits.ConnectTimeout),
	}, true
}

// Locate returns the address of a cache server that cfg lists: its addr, or the one that its Sentinels name, with their
// config-epoch. tlsConfig is as for Sentinels.
func Locate(ctx context.Context, cfg *config.Config, c config.Cache, tlsConfig *tls.Config) (sentinel.Answer, error) {
	group, watched := Sentinels(cfg, c.Name, tlsConfig)
	if !watched {
		return sentinel.Answer{Addr: c.Addr}, nil
	}
	return sentinel.Latest(group.Ask(ctx))
}
