package origin

import (
	"errors"
	"fmt"

	"ringside/internal/pgpool"
)

// position is a place in the write-ahead log of one database. That of a primary is a mark: all that was committed when it was asked lies before it. That of a
// replica is how far it has replayed.
type position struct {
	database string // the server's system identifier, which its standbys share, and the database's name
	timeline int64  // of a replica the one that it receives; see notStreaming and concealed
	lsn      int64  // in bytes
}

const codeNoPrivilege = "42501"

// What a replica has in place of a timeline.
const (
	notStreaming = 0
	concealed    = -1
)

// identitySQL is the database of a position.
const identitySQL = `(select system_identifier from pg_control_system()) || '/' || current_database()`

// markSQL is the position of a primary, and fails on a standby. It is where the log is inserted, not up to where it is flushed: with synchronous_commit = off, which any
// transaction may choose, a commit is seen before it is flushed. The name of a file of the log begins with its timeline.
const markSQL = identitySQL + `, ('x' || left(pg_walfile_name(pg_current_wal_insert_lsn()), 8))::bit(32)::bigint, (pg_current_wal_insert_lsn() - '0/0')::bigint`

// replayedSQL is the position of a replica. Whose role may not see the receiver is shown a row of nulls.
const replayedSQL = identitySQL + `,
coalesce((select case when status is null then -1 when status = 'streaming' then received_tli end from pg_stat_wal_receiver), 0)::bigint,
coalesce(pg_last_wal_replay_lsn() - '0/0', 0)::bigint`

// columns is where markSQL or replayedSQL are scanned to, and more behind them.
func (p *position) columns(more ...any) []any {
	return append([]any{&p.database, &p.timeline, &p.lsn}, more...)
}

var (
	errBehind       = pgpool.ErrBehind
	errNotStreaming = errors.New("is no standby that streams from a primary")
	errConcealed    = errors.New("does not tell this role which timeline it follows: grant pg_read_all_stats to the role")
)

// explainPosition adds the cure to the error of markSQL or replayedSQL, if the server does not let this role run them.
// Managed services revoke or replace such functions, so only trying shows whether replicas can be used.
func explainPosition(err error) error {
	switch c := code(err); {
	case c == codeNoPrivilege:
		return fmt.Errorf("this role may not read the position in the write-ahead log: "+
			"grant it what the server names, or take replicas out of the configuration: %w", err)
	case pgpool.IsWithheld(err), inClass(c, "42"):
		return fmt.Errorf("this server does not report its position in the write-ahead log, "+
			"so replicas cannot be used: take them out of the configuration: %w", err)
	}
	return err
}

// follows says why a replica at this position is of no use, wherever the primary is; nil: it may be. Pure.
func (p position) follows() error {
	switch p.timeline {
	case notStreaming:
		return errNotStreaming
	case concealed:
		return errConcealed
	}
	return nil
}

// covers says why a replica at this position may not show all that its primary had committed at the mark; nil: it does. earlier is how far it had replayed before the mark
// was asked for. Places in the log can be compared only within one history: after a failover, a standby of the former primary may be far ahead and have none of what counts. Pure.
func (p position) covers(mark position, earlier int64) error {
	if err := p.follows(); err != nil {
		return err
	}
	switch {
	case p.database != mark.database:
		return fmt.Errorf("is a standby of database %s, and the shard is %s", p.database, mark.database)
	case p.timeline != mark.timeline:
		return fmt.Errorf("follows timeline %d, and the primary is on %d", p.timeline, mark.timeline)
	case earlier > mark.lsn:
		return errors.New("has replayed more than the primary has written: it follows a copy of the shard")
	case p.lsn < mark.lsn:
		return errBehind
	}
	return nil
}
