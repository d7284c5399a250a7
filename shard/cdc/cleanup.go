package cdc

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/pgpool"
)

// leave drops the slot of a shard that was removed: unread, it would keep the log of a server that may hold other
// shards. Every sidecar tries, since one that hears of the removal late still reads the slot, or has made a new one. If
// the shard is added again meanwhile, its follower finds the slot lost, which is safe. forGood says that the shard does
// not merely get another slot, so that the publication goes too.
func (f *follower) leave(ctx context.Context, forGood bool) {
	st, err := f.openOwned(ctx)
	if errors.Is(err, errForeign) {
		return // a slot of that name is the other cluster's
	}
	if err == nil {
		defer st.close()
		if err = st.abandonSlot(ctx, f.cfg.Look); err == nil && forGood {
			err = st.dropPublication(ctx)
		}
	}
	if err != nil && code(err) != codeInUse && ctx.Err() == nil {
		f.log.Warn("the slot of a removed shard may be left, and keep its server's log", "error", err, "todo", f.byHand())
	}
	f.dropOnStandbys(ctx)
}

func (f *follower) byHand() string {
	return fmt.Sprintf("select pg_drop_replication_slot('%s'); drop publication %s", f.slot, Publication)
}

// idleLooks is how many times in a row a passive sidecar finds the slot unread before it drops it. A sidecar that
// wants to follow takes the lease with its next poll, so this only spares one that is restarting a flush.
const idleLooks = 20

// retire is what a passive sidecar does in place of following: it drops the slot and the publication once no sidecar
// uses them. ringside.cdc still names the slot, so a later follower flushes.
func (t *term) retire(ctx context.Context) error {
	for idle := 0; ; idle++ {
		seen, err := t.look(ctx)
		if err != nil {
			return err
		}
		pause := t.cfg.Look
		switch {
		case seen.streamed():
			idle = 0
		case !seen.leftovers() || idle >= idleLooks:
			if seen.leftovers() {
				t.dropLeftovers(ctx)
			}
			if t.uncached() {
				return errRetired
			}
			idle, pause = 0, t.cfg.OffRetry
		}
		if err := sleep(ctx, pause); err != nil {
			return err
		}
	}
}

func (t *term) dropLeftovers(ctx context.Context) {
	err := t.site.abandonSlot(ctx, t.cfg.Look)
	if err == nil {
		err = t.site.dropPublication(ctx)
	}
	if err == nil { // a debt holds up moves, and the next follower flushes all anyway
		err = t.site.exec(ctx, `update ringside.cdc set flush_due = '{}', flush_why = '' where flush_due <> '{}'
and slot <> '' and not exists (select from pg_catalog.pg_replication_slots where slot_name = $1::text)`, t.slot)
	}
	switch {
	case err == nil:
		t.say(slog.LevelInfo, "no sidecar reads the shard's WAL: its replication slot is dropped", "slot", t.slot)
	case code(err) != codeInUse:
		t.say(slog.LevelWarn, "no sidecar reads the shard's WAL, but its slot or publication could not be dropped",
			"error", err, "todo", t.byHand())
	}
}

// sweepStandbys runs dropOnStandbys every Config.OffRetry: a former primary may come back at any time.
func (t *term) sweepStandbys(ctx context.Context) error {
	for {
		t.dropOnStandbys(ctx)
		if err := sleep(ctx, t.cfg.OffRetry); err != nil {
			return err
		}
	}
}

// dropOnStandbys drops the shard's slot on each host of the DSN that is a standby. A primary that has become one keeps
// the slot, and with it all log from the switchover on.
func (f *follower) dropOnStandbys(ctx context.Context) {
	cc, err := f.shard.configure(pgpool.Options{
		Standby: true, ApplicationName: application, ConnectTimeout: f.cfg.CallTimeout, StatementTimeout: f.cfg.CallTimeout,
	})
	if err != nil {
		return // Apply has checked the DSN
	}
	hosts := eachHost(cc)
	if len(hosts) < 2 {
		return
	}
	for _, host := range hosts {
		dropped, err := f.dropOnStandby(ctx, host)
		switch {
		case dropped:
			f.log.Info("a replication slot that was left on a standby is dropped", "host", host.Host, "port", host.Port)
		case err != nil && ctx.Err() == nil:
			f.log.Warn("a standby may have a replication slot that keeps its log", "host", host.Host, "port", host.Port,
				"error", err, "todo", fmt.Sprintf("select pg_drop_replication_slot('%s')", f.slot))
		}
	}
}

func (f *follower) dropOnStandby(ctx context.Context, host *pgx.ConnConfig) (dropped bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, 2*f.cfg.CallTimeout)
	defer cancel()
	conn, err := pgx.ConnectConfig(ctx, host)
	if err != nil {
		return false, nil // it is the primary, or down
	}
	defer func() { _ = conn.Close(ctx) }() // nothing is left to lose
	var topology []byte
	err = conn.QueryRow(ctx, `select v.topology from ringside.view v, pg_catalog.pg_replication_slots s
where v.shard = $1 and s.slot_name = $2::text and s.database = pg_catalog.current_database() and not s.active`,
		f.shard.Name, f.slot).Scan(&topology)
	switch {
	case errors.Is(err, pgx.ErrNoRows), code(err) == codeUndefinedTable:
		return false, nil
	case err != nil:
		return false, err
	case f.deps.Owns != nil && len(topology) > 0 && f.deps.Owns(topology) != nil:
		return false, nil
	}
	_, err = conn.Exec(ctx, dropSlotSQL, f.slot)
	return err == nil, err
}

// eachHost splits a configuration into one for each of its hosts. A host may have two entries, with and without TLS.
func eachHost(cc *pgx.ConnConfig) []*pgx.ConnConfig {
	var hosts []*pgx.ConnConfig
	first := &pgconn.FallbackConfig{Host: cc.Host, Port: cc.Port, TLSConfig: cc.TLSConfig}
	for _, entry := range append([]*pgconn.FallbackConfig{first}, cc.Fallbacks...) {
		same := func(h *pgx.ConnConfig) bool { return h.Host == entry.Host && h.Port == entry.Port }
		if i := slices.IndexFunc(hosts, same); i >= 0 {
			hosts[i].Fallbacks = append(hosts[i].Fallbacks, entry)
			continue
		}
		host := cc.Copy()
		host.Host, host.Port, host.TLSConfig, host.Fallbacks = entry.Host, entry.Port, entry.TLSConfig, nil
		hosts = append(hosts, host)
	}
	return hosts
}

// dropSlotSQL drops a slot if this database has it.
const dropSlotSQL = `select pg_catalog.pg_drop_replication_slot(slot_name) from pg_catalog.pg_replication_slots
where slot_name = $1::text and database = pg_catalog.current_database()`

// abandonSlot drops the slot. The server takes a moment to see that a stream has ended, so a slot that is in use is
// tried again after each pause, for as long as a call may take.
func (s *site) abandonSlot(ctx context.Context, pause time.Duration) error {
	for begun := time.Now(); ; {
		err := s.dropSlot(ctx)
		if code(err) == codeUndefinedObject {
			return nil // another sidecar was faster
		}
		if code(err) != codeInUse || time.Since(begun) > s.timeout {
			return err
		}
		if err := sleep(ctx, pause); err != nil {
			return err
		}
	}
}

func (s *site) dropSlot(ctx context.Context) error { return s.exec(ctx, dropSlotSQL, s.slot) }

// dropPublication drops the publication, unless the database is another shard's, or an operator has made the
// publication: then it has another owner, or all tables.
func (s *site) dropPublication(ctx context.Context) error {
	ctx, done := s.bounded(ctx)
	defer done()
	var ours bool
	err := s.conn.QueryRow(ctx, `select exists (select from pg_catalog.pg_publication
where pubname = $1 and not puballtables and pg_catalog.pg_get_userbyid(pubowner) = current_user)
and not exists (select from ringside.view where shard <> $2)`, Publication, s.asker.shard).Scan(&ours)
	if code(err) == codeUndefinedTable {
		return nil // the database is no shard
	}
	if err != nil || !ours {
		return err
	}
	_, err = s.conn.Exec(ctx, "DROP PUBLICATION IF EXISTS "+Publication)
	return err
}
