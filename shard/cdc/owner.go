package cdc

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"
)

var errForeign = errors.New("the database belongs to another cluster")

// openOwned is openSite that refuses the database of another cluster: see Deps.Owns. The stream needs no check of its
// own, because lead uses it only if it comes from the site's server.
func (f *follower) openOwned(ctx context.Context) (*site, error) {
	st, err := openSite(ctx, f.shard, f.cfg)
	if err != nil {
		return nil, err
	}
	st.asker = f.asker
	if f.deps.Owns == nil {
		return st, nil
	}
	if err := st.checkOwner(ctx, f.deps.Owns); err != nil {
		st.close()
		return nil, err
	}
	return st, nil
}

func (s *site) checkOwner(ctx context.Context, owns func(topology []byte) error) error {
	ctx, done := s.bounded(ctx)
	defer done()
	var topology []byte
	err := s.conn.QueryRow(ctx, `select topology from ringside.view`).Scan(&topology)
	if errors.Is(err, pgx.ErrNoRows) || code(err) == codeUndefinedTable || code(err) == codeUndefinedSchema {
		s.blank = true
		return nil
	}
	if err != nil || len(topology) == 0 {
		return err
	}
	if err := owns(topology); err != nil {
		return fmt.Errorf("%w: %w", errForeign, err)
	}
	return nil
}
