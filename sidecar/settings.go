package sidecar

import (
	"cmp"
	"fmt"
	"io/fs"
	"runtime"

	"ringside/cache"
	"ringside/shard/origin"
	"ringside/sidecar/admin"
	"ringside/sidecar/config"
	"ringside/sidecar/pgwire"
	"ringside/sidecar/proxy"
)

// The functions of this file derive each component's settings from the configuration file.

func serversConfig(cfg *config.Config, process string) cache.ServersConfig {
	c := cache.DefaultServersConfig()
	c.ConnectTimeout = max(c.ConnectTimeout, cfg.Limits.ConnectTimeout) // it bounds replies too
	c.Watcher = process
	return c
}

func cacheConfig(cfg *config.Config) cache.Config {
	c := cache.DefaultConfig()
	// A step may have to connect first. But a writer's transaction is open while it waits for a step, and the shard
	// ends a transaction that takes too long.
	c.StepTimeout = max(c.StepTimeout, min(cfg.Limits.ConnectTimeout, cfg.Limits.ShardWriteTimeout/3))
	c.LeaseTTL = max(c.LeaseTTL, c.LoadTimeout+c.StepTimeout)
	return c
}

func originConfig(cfg *config.Config) (origin.Config, error) {
	l := cfg.Limits
	c := origin.Config{
		ViewTTL: cfg.ViewTTL, QueueLimit: l.ShardQueue, QueueWait: l.ShardQueueWait, ConnectTimeout: l.ShardConnectTimeout,
		LoadTimeout: l.ShardReadTimeout, WriteTimeout: l.ShardWriteTimeout, LockTimeout: l.ShardLockTimeout,
	}
	if err := c.Validate(); err != nil {
		return c, err
	}
	// Poison must outlive the transaction that it covers, or a reader could fill what a late commit replaces.
	if poison, bound := cacheConfig(cfg).PoisonTTL, c.WithDefaults().WriteBound(); poison <= bound {
		return c, fmt.Errorf("poison lives for %v, a write can last %v", poison, bound)
	}
	return c, nil
}

func proxyConfig(cfg *config.Config, version string) proxy.Config {
	c := proxy.DefaultConfig()
	c.Name, c.Version, c.Listen, c.Password, c.MaxClients = cfg.Name, version, cfg.Redis.Listen, string(cfg.Redis.Password), cfg.Redis.MaxClients
	c.SocketMode, c.Loops = fs.FileMode(cfg.Redis.SocketMode), eventLoops(cfg)
	c.CloseUnreachable, c.AutoUnreachable = cfg.WhenCacheUnreachable == "close", cfg.WhenCacheUnreachable == "auto"
	c.SplitTransactions = cfg.Redis.SplitTransactions
	var users []proxy.User
	for _, u := range cfg.Redis.NamedUsers() {
		users = append(users, proxy.User{Name: u.Name, Password: string(u.Password), ReadOnly: u.ReadOnly})
	}
	c.Users = &users
	l := cfg.Limits
	c.Limits.MaxBulk, c.Limits.MaxRequest = int(l.Value), int(l.Request)
	c.OutputHard, c.InFlight, c.RowOps = int(l.Output), l.Pipeline, l.RowOperations
	c.ClientIdle, c.UpstreamIdle = l.ClientIdle, l.UpstreamIdle
	c.ConnectTimeout, c.ReplyTimeout, c.SweepTimeout, c.SlowFrom = l.ConnectTimeout, l.ReplyTimeout, l.SweepTimeout, l.SlowFrom
	c.SlowLines = map[string]proxy.SlowLines{"masked": proxy.MaskedKeys, "keys": proxy.ShownKeys}[cfg.Log.SlowRequests]
	c.UpstreamCalls, c.PrivateUpstreams = l.UpstreamRequests, l.PrivateConnections
	c.OutputSoft = min(c.OutputSoft, c.OutputHard)
	c.ViewTTL, c.ServeUnconfirmed = cfg.ViewTTL, cfg.WhenShardUnreachable == "serve"
	c.NearMemory, c.NearNoWait = int(l.NearMemory), cfg.NearWrites == "nowait"
	c.NearNamedScripts = cfg.NearScripts == "named"
	return c
}

func adminConfig(cfg *config.Config) admin.Config {
	a := cfg.Admin
	return admin.Config{Listen: a.Listen, Token: string(a.Token), MetricsToken: string(a.MetricsToken), Pprof: a.Pprof}
}

// postgresConfig wants a configuration that has the section.
func postgresConfig(cfg *config.Config) pgwire.Config {
	p := cfg.Postgres
	c := pgwire.Config{
		Listen: p.Listen, SocketMode: fs.FileMode(p.SocketMode), Database: p.Database, Users: map[string]pgwire.User{},
		Certificate: p.Certificate(), RequireTLS: p.Exposed(),
		MaxClients: p.MaxClients, MaxMessage: int(p.MaxMessage), MaxStatements: p.MaxStatements,
		LockWait: p.LockWait, MaxMemory: int(p.MaxMemory), WriteTimeout: cfg.Limits.ShardWriteTimeout,
		QueueLimit: p.MaxWaiting, QueryWait: p.QueryWait, IdleTransaction: p.IdleTransaction, ViewTTL: cfg.ViewTTL,
		ResultTTL: p.ResultTTL, ResultRate: int(p.ResultRate), VerifyRate: cfg.VerifyRate,
		ConsistentReads: p.ConsistentReads, Loops: sqlLoops(cfg), MaxOtherClients: p.MaxOtherClients,
	}
	for _, u := range p.Users {
		c.Users[u.Name] = pgwire.User{
			Password: string(u.Password), ServerPassword: string(u.ServerPassword),
			SessionMode: u.PoolMode == "session",
		}
	}
	return c
}

// sqlLoops may exceed what the clients need: the SQL port uses a loop only once the others have many clients.
func sqlLoops(cfg *config.Config) int { return cmp.Or(cfg.Loops, runtime.GOMAXPROCS(0)) }

func eventLoops(cfg *config.Config) int {
	if cfg.Loops > 0 {
		return cfg.Loops
	}
	// One processor is left to misses, gossip and the collector; and fewer loops make larger batches, which cost less
	// per request.
	return max(1, runtime.GOMAXPROCS(0)-1)
}
