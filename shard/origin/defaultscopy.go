package origin

import (
	"context"
	"encoding/json"
	"maps"
	"slices"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/pgcatalog"
	"ringside/internal/pgpool"
)

// This file keeps the table of sql/34-homedefaults.sql, by which the other shards serve while the home shard is down
// (promise P11).

const (
	// storeDefaultsSQL writes nothing unless the row changes, so an idle shard writes no WAL.
	storeDefaultsSQL = `insert into ringside.home_defaults select $1::bytea, $2::bytea
where not exists (select from ringside.home_defaults where role = $1 and defaults = $2)
on conflict (role) do update set defaults = excluded.defaults`

	copiedDefaultsSQL = pgpool.NoSlotYet + ` select role, defaults from ringside.home_defaults`
)

// storeCopies gives each other shard the defaults that were read on the home shard, and reports whether all have them.
func (h *homeDefaults) storeCopies(ctx context.Context, home *pool) (complete bool) {
	read := map[string]*pgcatalog.Defaults{}
	for role, entry := range *h.byRole.Load() {
		if entry.serial != 0 && entry.err == nil {
			read[role] = entry.defaults
		}
	}
	complete = true
	stored := map[*pool]map[string]*pgcatalog.Defaults{}
	for _, p := range h.fleet.all() {
		switch stored[p] = h.copies[p]; {
		case p == home, len(read) == 0, maps.Equal(stored[p], read):
		case p.installed.Load() && h.storeCopy(ctx, p, read) == nil:
			stored[p] = read
		default:
			complete = false
		}
	}
	h.copies = stored
	return complete
}

func (h *homeDefaults) storeCopy(ctx context.Context, p *pool, byRole map[string]*pgcatalog.Defaults) error {
	if err := p.sessions.Refusal(); err != nil {
		return err
	}
	var batch pgx.Batch
	for _, role := range slices.Sorted(maps.Keys(byRole)) { // in one order, so that two sidecars cannot deadlock
		encoded, err := json.Marshal(byRole[role])
		if err != nil {
			return err
		}
		batch.Queue(storeDefaultsSQL, []byte(role), encoded)
	}
	err := h.fleet.Maintain(ctx, p.name, h.fleet.cfg.WriteTimeout, func(ctx context.Context, tx pgx.Tx) error {
		return tx.SendBatch(ctx, &batch).Close()
	})
	if err != nil {
		p.log.Debug("the home shard's defaults were not copied", "shard", p.name, "error", err)
	}
	return err
}

// fillFromCopy gives the roles of byRole that have no defaults those of another shard's copy, if there is one. It takes
// no session from a pool, since all of those may be waiting for it.
func (h *homeDefaults) fillFromCopy(ctx context.Context, home *pool, byRole map[string]roleDefaults) {
	lacks := func(entry roleDefaults) bool { return entry.defaults == nil && !pgpool.IsLoginRefusal(entry.err) }
	for _, p := range h.fleet.all() {
		if p == home || p.sessions.Refusal() != nil || !slices.ContainsFunc(slices.Collect(maps.Values(byRole)), lacks) {
			continue
		}
		for role, defaults := range p.copiedDefaults(ctx) {
			if entry, wanted := byRole[role]; wanted && lacks(entry) {
				byRole[role] = roleDefaults{defaults: defaults}
			}
		}
	}
}

// copiedDefaults returns the shard's copy by role, or as much of it as can be read.
func (p *pool) copiedDefaults(ctx context.Context) map[string]*pgcatalog.Defaults {
	ctx, cancel := context.WithTimeout(ctx, p.sessions.ConnectTimeout()+p.cfg.loadLimit())
	defer cancel()
	byRole := map[string]*pgcatalog.Defaults{}
	err := p.sessions.Visit(ctx, *p.directDSN.Load(), pgpool.Login{User: pgpool.OwnRole}, func(conn *pgconn.PgConn) error {
		result := conn.ExecParams(ctx, copiedDefaultsSQL, nil, nil, nil, []int16{pgx.BinaryFormatCode}).Read()
		for _, row := range result.Rows {
			var defaults pgcatalog.Defaults
			if err := json.Unmarshal(row[1], &defaults); err != nil {
				return err
			}
			byRole[string(row[0])] = &defaults
		}
		return result.Err
	})
	if err != nil {
		p.log.Debug("the copy of the home shard's defaults was not read", "shard", p.name, "error", err)
	}
	return byRole
}
