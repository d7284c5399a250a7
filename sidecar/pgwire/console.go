package pgwire

import (
	"context"

	"ringside/sidecar/pgwire/internal/console"
	"ringside/sidecar/pgwire/internal/login"
)

// serveConsole serves a client of the administrative database, console.Database, until the client leaves or ctx ends.
// It runs on the goroutine that has logged the client in.
func (s *Server) serveConsole(ctx context.Context, r *login.Request) {
	c := console.Console{User: r.User, Settings: s.consoleSettings, Snapshot: s.takeSnapshot}
	c.Serve(ctx, r.Conn)
}

// consoleSettings returns the present settings that the console shows.
func (s *Server) consoleSettings() console.Settings {
	return console.Settings{
		Listen: s.cfg.Listen, Database: s.cfg.Database,
		MaxClients: s.access.Load().maxClients, MaxMessage: s.cfg.MaxMessage, MaxStatements: s.cfg.MaxStatements,
		QueryWait: s.cfg.QueryWait, IdleTransaction: s.cfg.IdleTransaction,
	}
}
