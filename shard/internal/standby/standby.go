package standby

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/pgpool"
)

// Standby is one standby as its primary sees it. Positions are bytes of WAL, and 0 if unknown.
type Standby struct {
	ID            string // the same after a reconnection
	Name          string // for operators
	Slot          string
	Connected     bool
	Hidden        bool // the role may not see its position
	Sent, Flushed int64
}

// listSQL leaves out logical replication, whose senders have a database, and backups and WAL archivers, which replay
// nothing. Without pg_monitor it can tell the latter only by their names.
const listSQL = `select coalesce(l.slot_name::text, r.application_name || ' ' ||
		row_number() over (partition by l.slot_name, r.application_name order by r.pid)),
	case when r.pid is null then 'with slot ' || l.slot_name
		else format('%s (%sprocess %s)', r.application_name, host(r.client_addr) || ', ', r.pid) end,
	coalesce(l.slot_name::text, ''), r.pid is not null, r.state is null and l.slot_name is null,
	coalesce(r.sent_lsn - '0/0', 0)::bigint, coalesce(coalesce(r.flush_lsn, l.restart_lsn) - '0/0', 0)::bigint
from pg_catalog.pg_stat_replication r
full join (select * from pg_catalog.pg_replication_slots
	where slot_type = 'physical' and not temporary and restart_lsn is not null) l on l.active_pid = r.pid
where r.pid is null or exists (select from pg_catalog.pg_stat_activity a where a.pid = r.pid and a.datid is null)
	and r.state is distinct from 'backup' and (r.write_lsn is null or r.replay_lsn is not null)
	and r.application_name not in ('pg_basebackup', 'pg_receivewal', 'barman_receive_wal', 'barman_streaming_backup')
order by 7, 1`

// List returns the standbys that are connected or have a slot, the one that is furthest behind first.
func List(ctx context.Context, conn *pgx.Conn) ([]Standby, error) {
	rows, _ := conn.Query(ctx, listSQL) // CollectRows has the error
	all, err := pgx.CollectRows(rows, pgx.RowToStructByPos[Standby])
	if notOffered(err) {
		return nil, nil
	}
	return all, err
}

// notOffered reports whether the server lacks a function, as managed services do that replicate their storage.
// A missing privilege is different: that server may well have standbys.
func notOffered(err error) bool {
	pg, ok := errors.AsType[*pgconn.PgError](err)
	return ok && pgpool.IsWithheld(err) && pg.Code != "42501"
}

// Reason says why the standby of a server, such as "shard s2", is not known to have a position, and what cures that.
func (s Standby) Reason(server string, position int64) string {
	subject := fmt.Sprintf("standby %s of %s", s.Name, server)
	switch {
	case !s.Connected && s.Slot != "":
		return fmt.Sprintf("%s is disconnected: bring it back, or, if it is gone for good, "+
			"run select pg_drop_replication_slot('%s') there", subject, s.Slot)
	case !s.Connected:
		return fmt.Sprintf("%s is disconnected: bring it back; after %.0f minutes it counts as gone for good",
			subject, remembered.Minutes())
	case s.Hidden:
		return subject + " may be behind, and ringside's role cannot see that: " +
			"grant pg_monitor to that role"
	}
	return fmt.Sprintf("%s is %d bytes behind: if it does not catch up, repair or remove it",
		subject, position-s.Flushed)
}

// Mark is a position in a server's WAL. Positions of different timelines cannot be compared.
type Mark struct {
	Timeline string
	Position int64
}

// positionSQL needs none of the pg_current_wal functions, which some services revoke.
const positionSQL = `begin; select pg_catalog.pg_logical_emit_message(true, 'ringside_durable', '') - '0/0'; rollback`

// NewMark returns a position after all that conn has seen, once the synchronous standbys have it. conn and ctx are as
// for pgpool.AwaitDurable.
func NewMark(ctx context.Context, conn *pgx.Conn) (m Mark, err error) {
	if m.Timeline, err = timeline(ctx, conn); err != nil {
		return Mark{}, err
	}
	results, err := conn.PgConn().Exec(ctx, positionSQL).ReadAll()
	if err != nil {
		return Mark{}, err
	}
	if m.Position, err = strconv.ParseInt(string(results[1].Rows[0][0]), 10, 64); err != nil {
		return Mark{}, err
	}
	if err := pgpool.AwaitDurable(ctx, conn); err != nil {
		return Mark{}, err
	}
	return m, nil
}

func timeline(ctx context.Context, conn *pgx.Conn) (id string, err error) {
	err = conn.QueryRow(ctx, `select left(pg_catalog.pg_walfile_name('0/1'), 8)`).Scan(&id)
	if pgpool.IsWithheld(err) {
		return "", nil
	}
	return id, err
}
