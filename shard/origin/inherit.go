package origin

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"

	"ringside/internal/pgcatalog"
	"ringside/internal/pgpool"
	"ringside/shard"
)

// This file says which sessions get the home shard's defaults (homedefaults.go).

// hasSeveralServers reports whether any session may need them: there is a second shard or a standby. It takes no lock.
func (f *Fleet) hasSeveralServers() bool {
	pools := f.current.Load()
	if pools == nil || f.cfg.Home == nil {
		return false
	}
	home := (*pools)[f.cfg.Home()]
	return home != nil && (len(*pools) > 1 || len(home.replicas) > 0)
}

// servers returns the pools of all shards and standbys.
func (f *Fleet) servers() (all []*pool) {
	for _, p := range f.all() {
		all = append(all, p)
		for _, r := range p.replicas {
			all = append(all, r.pool)
		}
	}
	return all
}

// OwnDefaults returns the home shard's defaults for a session that the role of the DSN opens on a shard outside of the
// pools, or nil if it needs none. Give them to pgpool.Inherit. It may wait for the home shard.
func (f *Fleet) OwnDefaults(ctx context.Context, name string) (*pgcatalog.Defaults, error) {
	if !f.hasSeveralServers() || name == f.cfg.Home() {
		return nil, nil
	}
	return f.defaults.of(ctx, pgpool.OwnRole)
}

// clientsInherit reports whether the sessions of SQL clients on the pool's server get the defaults. With several shards
// those of the home shard do too. A reload of its configuration would otherwise change them before all others.
func (p *pool) clientsInherit() bool {
	f := p.fleet
	return f != nil && f.hasSeveralServers() && (p.standby != nil || len(*f.current.Load()) > 1)
}

// clientDefaults is the pgpool.HomeDefaults of a pool.
type clientDefaults struct{ pool *pool }

func (c clientDefaults) Of(ctx context.Context, role string) (*pgcatalog.Defaults, error) {
	if !c.pool.clientsInherit() {
		return nil, nil
	}
	return c.pool.fleet.defaults.of(ctx, role)
}

func (c clientDefaults) Last(role string) *pgcatalog.Defaults {
	return c.pool.fleet.defaults.last(role)
}

func (c clientDefaults) Suspect() { c.pool.fleet.defaults.suspected.Store(true) }

// inherit gives the defaults to one of the pool's own sessions, before it computes something for a client. It costs a
// session two round trips once. A difference that remains is a *shard.BadRowError.
func (p *pool) inherit(ctx context.Context, conn *pgx.Conn) error {
	f := p.fleet
	if f == nil {
		return nil
	}
	defaults, err := f.OwnDefaults(ctx, p.name) // a standby's name is not its shard's
	if defaults == nil {
		return err
	}
	err = pgpool.Inherit(ctx, conn, defaults)
	p.sessions.NoteDifference(pgpool.OwnRole, err)
	if difference, differs := errors.AsType[*pgcatalog.Difference](err); differs {
		return &shard.BadRowError{Reason: fmt.Sprintf("shard %s: %v", p.name, difference)}
	}
	return err
}

// inheritForLoad is inherit for a load of t. Rows are read in fixed formats, so other settings reach a load only
// through a policy or a view.
func (p *pool) inheritForLoad(ctx context.Context, conn *pgx.Conn, t *table) error {
	if !t.codeKinds().reads {
		return nil
	}
	return p.inherit(ctx, conn)
}
