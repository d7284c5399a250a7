package cdc

import (
	"context"
	"maps"
	"slices"

	"github.com/jackc/pgx/v5"

	"ringside/internal/each"
	"ringside/shard/keyspace"
)

// PublicationReview is what a follower would do about the publication of a database, which need not be a shard yet.
type PublicationReview struct {
	Exists  bool
	Alters  bool                     // the follower would create or alter it
	Dropped []string                 // the tables that it would take out, quoted
	Tables  map[string]FollowedTable // by the name of a keyspace
}

// FollowedTable says whether the changes of a keyspace's table can be followed.
type FollowedTable struct {
	Unfit     string // why not, whatever is published; empty: they can
	Identity  bool   // another replica identity would cure that
	Published bool   // the publication has all that the keyspace needs
}

// ReviewPublication surveys the tables and the publication as a follower does. It only reads.
func ReviewPublication(
	ctx context.Context, conn *pgx.Conn, version int, keyspaces []*keyspace.Keyspace,
) (PublicationReview, error) {
	v, err := (&site{conn: conn, version: version, timeout: foreseeTimeout}).survey(ctx, keyspaces)
	if err != nil {
		return PublicationReview{}, err
	}
	review := PublicationReview{
		Exists: v.publication.exists, Alters: len(v.steps(keyspaces)) > 0, Tables: map[string]FollowedTable{},
	}
	dropped := maps.Clone(v.publication.tables)
	for _, ks := range keyspaces {
		r := v.relations[ks.Table]
		delete(dropped, r.oid)
		cured := r
		cured.keyless, cured.full = false, false
		cured.named = each.Map(ks.Fields, func(f keyspace.Field) string { return f.Name })
		unfit := r.unfit(ks)
		review.Tables[ks.Name] = FollowedTable{
			Unfit: unfit, Identity: unfit != "" && cured.unfit(ks) == "", Published: v.publication.lacks(ks, r) == "",
		}
	}
	for _, t := range dropped {
		review.Dropped = append(review.Dropped, t.name.quoted())
	}
	slices.Sort(review.Dropped)
	return review, nil
}

// TryStream opens and closes the replication connection that a follower needs.
func TryStream(ctx context.Context, dsn string) error {
	st, err := openStream(ctx, Shard{DSN: dsn}, Config{CallTimeout: foreseeTimeout})
	if err == nil {
		st.close()
	}
	return err
}

// MayBeSynchronous reports whether a value of synchronous_standby_names may take in a follower's stream, which then
// has to reconnect to advance its slot.
func MayBeSynchronous(names string) bool { return mayMatch(names) }
