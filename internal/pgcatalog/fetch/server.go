package fetch

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"

	"ringside/internal/pgcatalog"
)

// Server describes the server, with the roles that are named users. The session is as for Definitions.
// After an error Server.Withheld may be set, and explain it.
func Server(ctx context.Context, conn *pgx.Conn, users []string) (s pgcatalog.Server, err error) {
	if s.Withheld, err = Withheld(ctx, conn, pgcatalog.TrialsSQL()); err != nil {
		return s, err
	}
	sql := strings.Replace(s.Withheld.Avoid(pgcatalog.ServerSQL), "$1", textArray(users), 1)
	values, err := undone(ctx, conn, ownPath, sql)
	if err != nil {
		return s, err
	}
	if err := json.Unmarshal(values[0], &s); err != nil {
		return s, fmt.Errorf("the description of the server: %w", err)
	}
	s.MayMute, err = mayMute(ctx, conn)
	return s, err
}

// Withheld runs pgcatalog.TrialsSQL or pgcatalog.MessageTrialSQL on a primary, and rolls it back.
func Withheld(ctx context.Context, conn *pgx.Conn, trials string) (w pgcatalog.Withheld, err error) {
	values, err := undone(ctx, conn, ownPath, trials)
	if pgcatalog.SQLState(err) == "42501" { // the role may not use PL/pgSQL
		return nil, nil
	}
	if err == nil {
		err = json.Unmarshal(values[0], &w)
	}
	return w, err
}
