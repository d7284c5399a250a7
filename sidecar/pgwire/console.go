package pgwire

import (
	"context"

	"ringside/sidecar/pgwire/internal/login"
)

// consoleDatabase is the database in which PgBouncer's SHOW commands are answered.
const consoleDatabase = "pgbouncer"

func (s *Server) serveConsole(context.Context, *login.Request) {}
