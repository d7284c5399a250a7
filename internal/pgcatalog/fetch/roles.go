package fetch

import (
	"context"
	"encoding/json"
	"fmt"

	"github.com/jackc/pgx/v5"

	"ringside/internal/pgcatalog"
)

// Roles describes the roles of the server. The session is as for Definitions.
func Roles(ctx context.Context, conn *pgx.Conn) (roles pgcatalog.ServerRoles, err error) {
	values, err := undone(ctx, conn, ownPath, pgcatalog.ServerRolesSQL)
	if err != nil {
		return roles, err
	}
	if err := json.Unmarshal(values[0], &roles); err != nil {
		return roles, fmt.Errorf("the description of the roles: %w", err)
	}
	return roles, nil
}
