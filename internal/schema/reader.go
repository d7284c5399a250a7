package schema

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"time"

	"ringside/internal/pgcatalog"
)

// Shards reads the system catalogs of a shard. *origin.Fleet is one.
type Shards interface {
	CatalogStamp(ctx context.Context, shard string) (string, error)
	SystemCatalog(ctx context.Context, shard string) (stamp string, catalog []byte, err error)
}

// querier is what the released interface of Shards lacks. Without it a reading has only steps 1 and 3.
type querier interface {
	ReadCatalogs(ctx context.Context, shard, sql string) ([]byte, error)
}

// reader runs the steps of a reading on one shard.
type reader struct {
	Shards
	shard   string
	results bool // the snapshot needs its Results
}

// text returns the one value of a query.
func (r reader) text(ctx context.Context, sql string) (string, error) {
	q, ok := r.Shards.(querier)
	if !ok {
		return "", errors.ErrUnsupported
	}
	value, err := q.ReadCatalogs(ctx, r.shard, sql)
	return string(value), err
}

// describe reads the catalogs. It takes the fixed objects from last, if they are still the same.
func (r reader) describe(ctx context.Context, last *Snapshot) (*Snapshot, error) {
	asked := time.Now()
	if q, ok := r.Shards.(querier); ok && last.Fixed != "" {
		sql := pgcatalog.RoutingChangesSQL
		if r.results {
			sql = pgcatalog.ShardChangesSQL
		}
		answer, err := q.ReadCatalogs(ctx, r.shard, sql)
		if err != nil {
			return nil, err
		}
		stamp, described, _ := bytes.Cut(answer, []byte(" "))
		next, err := decode(string(stamp), described, last, asked)
		if err != nil {
			return nil, err
		}
		if next.Fixed == last.Fixed {
			next.AddFixed(last.Snapshot)
			next.homonyms = homonyms(next.Snapshot)
			return next, nil
		}
	}
	stamp, described, err := r.SystemCatalog(ctx, r.shard)
	if err != nil {
		return nil, err
	}
	next, err := decode(stamp, described, last, asked)
	if err != nil {
		return nil, err
	}
	next.homonyms = homonyms(next.Snapshot)
	return next, nil
}

func decode(stamp string, described []byte, last *Snapshot, asked time.Time) (*Snapshot, error) {
	next := &Snapshot{Stamp: stamp, asked: asked}
	if err := json.Unmarshal(described, &next.Snapshot); err != nil {
		return nil, err
	}
	next.Incomplete = !next.KeepConditions(last.Snapshot)
	if next.Incomplete {
		next.Stamp += "/incomplete"
	}
	return next, nil
}
