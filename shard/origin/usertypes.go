package origin

import (
	"context"

	"ringside/internal/pgcatalog"
)

// UserType is a type that is not built in, so that each shard has its own OID for it.
type UserType struct {
	OID uint32 `json:"oid"`
	// Name is the same on every shard: qualified, and with brackets for an array.
	Name string `json:"name"`
	// Kind is pg_type.typtype, or a for an array.
	Kind string `json:"kind"`
	// Inner is the base of a domain, the subtype of a range, or the range of a multirange.
	Inner uint32 `json:"inner"`
}

// UserTypes lists the committed types of a shard's database that are not built in.
func (f *Fleet) UserTypes(ctx context.Context, name string) (types []UserType, err error) {
	err = f.readCatalogs(ctx, name, pgcatalog.UserTypesSQL, &types)
	return types, err
}
