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
func Server(ctx context.Context, conn *pgx.Conn, users []string) (s pgcatalog.Server, err error) {
	values, err := undone(ctx, conn, ownPath, strings.Replace(pgcatalog.ServerSQL, "$1", textArray(users), 1))
	if err != nil {
		return s, err
	}
	if err := json.Unmarshal(values[0], &s); err != nil {
		return s, fmt.Errorf("the description of the server: %w", err)
	}
	s.MayMute, err = mayMute(ctx, conn)
	return s, err
}
