package origin

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"

	"github.com/jackc/pgx/v5"

	"ringside/shard/keyspace"
)

// This file applies the rules of CheckTable and Problems to a database that need not be a shard yet. It only reads.

// TableReview is what a sidecar would make of a keyspace.
type TableReview struct {
	Refusal *TableError  // what CheckTable would return; the sidecar does not start then
	Limits  []TableError // what Problems would list
}

// ReviewTables returns a review for each of the keyspaces, as if they were served together by the named shard.
func ReviewTables(
	ctx context.Context, conn *pgx.Conn, shardName string, keyspaces []*keyspace.Keyspace,
) ([]TableReview, error) {
	set, err := keyspace.NewSet(keyspaces)
	if err != nil {
		return nil, err
	}
	p := reviewer(shardName, set)
	reviews := make([]TableReview, len(keyspaces))
	for i, ks := range keyspaces {
		r := &reviews[i]
		if r.Refusal, err = p.checkTable(ctx, conn, ks); err != nil {
			return nil, fmt.Errorf("table %s: %w", ks.Table, err)
		}
		if r.Refusal == nil {
			t := p.knownTable(ks.Table)
			t.setUp = true // as it will be
			r.Limits = slices.DeleteFunc(t.problems(shardName), func(e TableError) bool { return e.Keyspace != ks.Name })
		}
	}
	return reviews, nil
}

// reviewer returns a pool without sessions, which can describe tables over a connection of the caller's.
func reviewer(shardName string, set *keyspace.Set) *pool {
	p := &pool{name: shardName, cfg: Config{Keyspaces: set}, word: &word{}, log: slog.New(slog.DiscardHandler)}
	p.tables.byName = map[string]*table{}
	return p
}

// TableKeys returns the unique keys of a table that can be the fields of a pattern, the primary key first. If there is
// none, reason says why.
func TableKeys(ctx context.Context, conn *pgx.Conn, name string) (keys [][]keyspace.Field, reason string, err error) {
	t, err := reviewer("", nil).fetchTable(ctx, conn, name, nil)
	if err != nil {
		return nil, "", err
	}
	if reason = t.unusable(); reason != "" {
		return nil, reason, nil
	}
	for _, numbers := range t.uniques {
		if fields, why := t.fieldsOf(numbers); why == "" {
			keys = append(keys, fields)
		} else {
			reason = cmp.Or(reason, why)
		}
	}
	if len(keys) > 0 {
		return keys, "", nil
	}
	return nil, cmp.Or(reason, "it has no primary key or unique index that covers all rows and is not deferrable"), nil
}

// fieldsOf returns the fields that stand for the columns with these numbers, or why a column can hold none.
func (t *table) fieldsOf(numbers []int16) (fields []keyspace.Field, reason string) {
	names := map[int16]string{}
	for name, c := range t.columns {
		names[c.Num] = name
	}
	for _, number := range numbers {
		field, c := keyspace.Field{Name: names[number]}, t.columns[names[number]]
		switch {
		case c.isInteger():
			field.Type = keyspace.Int
		case c.Base == "uuid":
			field.Type = keyspace.UUID
		case !c.isText():
			return nil, fmt.Sprintf("key column %s is %s, and not an integer, uuid, text or varchar", field.Name, c.Shown)
		}
		if why := unfit(field, c); why != "" {
			return nil, fmt.Sprintf("key column %s: %s", field.Name, why)
		}
		fields = append(fields, field)
	}
	return fields, ""
}

func (c column) isText() bool { return c.Base == "text" || c.Base == "varchar" }
