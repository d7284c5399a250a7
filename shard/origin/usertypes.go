package origin

import (
	"context"

	"ringside/internal/pgcatalog"
)

// UserType is a type that is not built in, so that each shard has its own OID for it.
type UserType = pgcatalog.UserType

// UserTypes lists the committed types of a shard's database that are not built in.
func (f *Fleet) UserTypes(ctx context.Context, name string) (types []UserType, err error) {
	err = f.readCatalogs(ctx, name, pgcatalog.UserTypesSQL, &types)
	return types, err
}
