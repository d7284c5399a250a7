package mover

import (
	"context"
	"encoding/json"
	"slices"

	"github.com/jackc/pgx/v5"
)

// manifest lists the tables that a part moves, by their oids on the source and on the destination. It is written when
// the destination is found to hold none of the part's rows, and kept there for every driver. The part deletes rows
// of no other table: one that is attached later may have its only copy of them on either shard.
//
// It is nil before that, and for a part that an older ringside has worked on.
type manifest [2][]int64

func (sel *selection) writeManifest(ctx context.Context, tx pgx.Tx) error {
	var m manifest
	for i, tables := range sel.described {
		for _, t := range tables {
			m[i] = append(m[i], t.OID)
		}
	}
	text, err := json.Marshal(m)
	if err == nil {
		_, err = tx.Exec(ctx, `update ringside.part set copying = jsonb_build_object('tables', $2::text::jsonb)
	where id = $1`,
			sel.spec.ID, string(text))
	}
	return err
}

func (j *job) readManifest(ctx context.Context) (*manifest, error) {
	ctx, cancel := j.bounded(ctx)
	defer cancel()
	var note struct{ Tables *manifest }
	err := j.to.conn.QueryRow(ctx, `select coalesce(copying, '{}') from ringside.part where id = $1`,
		j.spec.ID).Scan(&note)
	return note.Tables, j.to.blame(err)
}

// has reports whether the part moves a table of one of its shards.
func (m *manifest) has(s *side, t *table) bool {
	switch {
	case m == nil:
		return true
	case s.source:
		return slices.Contains(m[0], t.OID)
	}
	return slices.Contains(m[1], t.OID)
}
