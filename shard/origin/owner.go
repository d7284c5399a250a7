package origin

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/internal/pgpool"
	"ringside/shard"
)

const (
	// copySQL reads a shard's copy of the topology. It may run before the session has a slot.
	copySQL = pgpool.NoSlotYet + ` select topology from ringside.view`
	// ownedKey is where a session notes that its database is a shard of this cluster.
	ownedKey = "ringside.owned"

	// ReadTopology has no Config: these bound its connecting to each host, and the whole call.
	readConnectTimeout = 5 * time.Second
	readTimeout        = 15 * time.Second
)

// GuardOwner makes every session, to replicas too, give the database's copy of the topology to owns before it does
// anything else. An error says that the database belongs to another cluster: the session is closed, the shard counts as
// down, and callers get a *shard.DownError that wraps a *ForeignShardError. A database without a copy is not checked,
// and a session that has passed is not checked again. owns is called by many goroutines. Set it before Apply.
func (f *Fleet) GuardOwner(owns func(topology []byte) error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.owns = owns
}

// ReadTopology returns the copy of the topology in a primary's database; nil if it is no shard yet, or has no copy. It
// opens one connection, outside of any budget, and takes 15 s at most. The error shows no secret of the DSN.
func ReadTopology(ctx context.Context, dsn string) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	conn, err := pgpool.Connect(ctx, dsn, pgpool.Options{ConnectTimeout: readConnectTimeout})
	if err != nil {
		return nil, err
	}
	defer func() { _ = conn.Close(ctx) }() // it has only read
	topology, _, err := readCopy(ctx, conn)
	return topology, err
}

// CheckOwner gives owns the copy of the topology in conn's database, if there is one, and turns its error into a
// *ForeignShardError. installed says whether the database is a shard. It is for sessions outside of a Fleet. On a blank
// database its statement fails, so conn must not be in a transaction then.
func CheckOwner(ctx context.Context, conn *pgx.Conn, name string, owns func([]byte) error) (installed bool, err error) {
	topology, installed, err := readCopy(ctx, conn)
	if err != nil || len(topology) == 0 {
		return installed, err
	}
	if err := owns(topology); err != nil {
		return true, &ForeignShardError{Shard: name, Err: err}
	}
	return true, nil
}

// readCopy takes one round trip and prepares nothing, so that it works behind a connection pooler.
func readCopy(ctx context.Context, conn *pgx.Conn) (topology []byte, installed bool, err error) {
	result := conn.PgConn().ExecParams(ctx, copySQL, nil, nil, nil, []int16{pgx.BinaryFormatCode}).Read()
	if c := code(result.Err); c == codeUndefinedTable || c == codeUndefinedSchema {
		return nil, false, nil
	}
	if result.Err != nil || len(result.Rows) == 0 {
		return nil, false, result.Err
	}
	if topology = result.Rows[0][0]; len(topology) == 0 {
		return nil, true, nil
	}
	return topology, true, nil
}

// checkOwner is CheckOwner for a session of the pool. It remembers a shard of this cluster in the session.
func (p *pool) checkOwner(ctx context.Context, conn *pgx.Conn) (installed bool, err error) {
	installed, err = CheckOwner(ctx, conn, p.name, p.owns)
	if isForeign(err) {
		return installed, &shard.DownError{Shard: p.name, Err: err}
	}
	if err == nil {
		err = p.vet(ctx, conn)
	}
	if installed && err == nil {
		conn.PgConn().CustomData()[ownedKey] = true
	}
	return installed, err
}

// vetter is a Config.Layout that can refuse a database of this cluster, since it may be a copy.
type vetter interface {
	VetShard(ctx context.Context, conn *pgx.Conn, name string) (refusal, err error)
}

// unvettedError is the refusal of a vetter. It has the effects of a *ForeignShardError.
type unvettedError struct{ error }

// vet asks the vetter, if there is one. A replica needs none, since it answers only by its primary's position.
func (p *pool) vet(ctx context.Context, conn *pgx.Conn) error {
	v, ok := p.cfg.Layout.(vetter)
	if !ok || p.standby != nil {
		return nil
	}
	refusal, err := v.VetShard(ctx, conn, p.name)
	if refusal != nil {
		return &shard.DownError{Shard: p.name, Err: unvettedError{refusal}}
	}
	return err
}

// checkOpened checks a new session, before it takes a seat.
func (p *pool) checkOpened(ctx context.Context, conn *pgx.Conn) error {
	ctx, cancel := context.WithTimeout(ctx, p.cfg.loadLimit())
	defer cancel()
	if p.owns != nil {
		if _, err := p.checkOwner(ctx, conn); err != nil {
			return err
		}
	}
	return p.checkIncarnation(ctx, conn)
}

type blankKey struct{}

// allowBlank marks a call that may use a database that is no shard yet.
func allowBlank(ctx context.Context) context.Context { return context.WithValue(ctx, blankKey{}, true) }

// requireOwner comes before each use of a session. One that was opened on a blank database is checked again, since
// another cluster may have installed its shard there; while the database stays blank, only allowBlank lets it be used.
func (p *pool) requireOwner(ctx context.Context, conn *pgx.Conn) error {
	if p.owns == nil || conn.PgConn().CustomData()[ownedKey] != nil {
		return nil
	}
	installed, err := p.checkOwner(ctx, conn)
	switch {
	case isForeign(err):
		_ = conn.Close(ctx) // it holds one of the other cluster's seats
	case err == nil && !installed && ctx.Value(blankKey{}) == nil:
		return &shard.DownError{Shard: p.name, Err: errNotSetUp}
	}
	return err
}

// checkInstalling finds another cluster that has won the race for a blank database. tx holds LockSchema.
func (p *pool) checkInstalling(ctx context.Context, tx pgx.Tx) error {
	if p.owns == nil {
		return nil
	}
	// Not to_regclass: it may answer from the session's cache, which the wait for an advisory lock does not refresh.
	const sql = `select exists (select from pg_catalog.pg_tables where schemaname = 'ringside' and tablename = 'view')`
	var exists bool
	if err := tx.QueryRow(ctx, sql).Scan(&exists); err != nil || !exists {
		return err
	}
	_, err := p.checkOwner(ctx, tx.Conn())
	return err
}
