package origin

import (
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5/pgxpool"

	"ringside/internal/pgpool"
)

// sameServers reports whether the connections that were opened for s serve other too.
func (s ShardConfig) sameServers(other ShardConfig) bool {
	return s.Name == other.Name && sameButLogin(s.DSN, other.DSN) && slices.EqualFunc(s.Replicas, other.Replicas, sameButLogin)
}

// sameButLogin reports whether two DSNs differ at most in their passwords and certificates.
func sameButLogin(a, b string) bool {
	routeA, optionsA := splitDSN(a)
	routeB, optionsB := splitDSN(b)
	return routeA == routeB && optionsA == optionsB
}

// splitDSN returns where a DSN leads and as whom, and its other options. Neither has the password or the certificates
// of a valid one.
func splitDSN(dsn string) (route, options string) {
	conf, err := pgpool.Configure(dsn, pgpool.Options{})
	if err != nil {
		return dsn, ""
	}
	c := conf.ConnConfig
	route = fmt.Sprintln(c.User, c.Database, c.Host, c.Port, c.TLSConfig != nil, c.RuntimeParams["options"])
	for _, next := range c.Fallbacks {
		route += fmt.Sprintln(next.Host, next.Port, next.TLSConfig != nil)
	}
	return route, fmt.Sprintln(c.RuntimeParams, c.ConnectTimeout)
}

// configure reads a DSN, and the certificates that it names, for the pool's sessions.
func (p *pool) configure(dsn string) (*pgxpool.Config, error) {
	conf, err := pgpool.Configure(dsn, p.connectionOptions())
	if err != nil {
		return nil, err
	}
	conf.ConnConfig.OnNotice = withReports(conf.ConnConfig.OnNotice)
	p.dsn.Store(&dsn)
	return conf, nil
}

// relogin gives the passwords and certificates of conf, which has the same servers, to the sessions that are opened
// from now on. The open ones stay, so no request fails.
func (p *pool) relogin(conf ShardConfig) {
	if connection, err := p.configure(conf.DSN); err == nil { // Apply has validated it
		p.sessions.Reconfigure(connection)
	}
	for i, r := range p.replicas {
		r.pool.relogin(conf.replica(i))
	}
}
