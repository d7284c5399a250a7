package origin

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/internal/pgpool"
	"ringside/shard"
)

// This file has what a sidecar needs to complete a two-phase commit without the client's sessions (twophase.go).

// A coordinator is normally done long before these ages. They only spare it interference: recovery is safe at any age.
const (
	OrphanAge   = time.Second     // from which a prepared branch is overdue
	DecisionAge = 2 * time.Second // from which a decision is
)

const (
	decisionWait = 100 * time.Millisecond // for a deciding branch that is still open
	busyPause    = 20 * time.Millisecond  // while another session is finishing a branch
	codeBusy     = "55000"
)

// ErrUndecided says that the deciding branch of a transaction is still open.
var ErrUndecided = errors.New("its deciding branch is still open")

// RoleError says that the sidecar's role may not finish a prepared branch.
type RoleError struct {
	Role, Owner string // quoted; Owner has prepared the branch, and is empty if it has been dropped
}

func (e *RoleError) Error() string {
	return fmt.Sprintf("role %s is no superuser, and cannot become the role %s that has prepared it", e.Role, e.Owner)
}

// ownBranchesSQL is the FROM and WHERE of the prepared transactions of this database that may be ringside's.
const ownBranchesSQL = `pg_catalog.pg_prepared_xacts x
where x.database = pg_catalog.current_database() and x.gid like '` + branchPrefix + `%'`

// HasBranchSQL is the SQL condition that this database has a prepared branch of a commit across shards.
const HasBranchSQL = `exists (select from ` + ownBranchesSQL + `)`

// olderSQL is the condition that a time is more than some seconds ago, or from before the clock was set back.
func olderSQL(column, seconds string) string {
	return column + ` not between clock_timestamp() - make_interval(secs => ` + seconds + `) and clock_timestamp()`
}

// overdueForm is how a poll asks whether a two-phase commit is overdue. A shard may be in use before its schema is
// upgraded, so each poll also tells which form the next one can use.
type overdueForm int

const (
	withoutDecisions overdueForm = iota
	withDecisions
	storedOverdue // which a session behind a transaction pooler does not have to plan each time
)

// sql returns the two columns of a poll: the next form, and the answer.
func (f overdueForm) sql() string {
	const next = `case when to_regproc('ringside.overdue') is not null then 2
	when to_regclass('ringside.decision') is not null then 1 else 0 end, `
	return next + [...]string{overdueBranchSQL, overdueBranchSQL + overdueDecisionSQL, `ringside.overdue()`}[f]
}

var (
	createOverdueSQL = `create or replace function ringside.overdue() returns boolean
language plpgsql stable set search_path = pg_catalog, pg_temp as $$
begin
	return ` + overdueBranchSQL + overdueDecisionSQL + `;
end $$;
grant execute on function ringside.overdue() to public;
`
	overdueBranchSQL = `exists (select from ` + ownBranchesSQL + ` and ` +
		olderSQL("x.prepared", fmt.Sprint(OrphanAge.Seconds())) + `)`
	overdueDecisionSQL = ` or exists (select from ringside.decision d where ` +
		olderSQL("d.at", fmt.Sprint(DecisionAge.Seconds())) + `)`
)

// OnOverdue sets what each poll of a shard tells whether a prepared branch or a decision is overdue there. It must not
// block. Set it before Apply.
func (f *Fleet) OnOverdue(fn func(name string, overdue bool)) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.overdue = fn
}

// PreparedBranch is a branch that waits for its outcome.
type PreparedBranch struct {
	Name BranchName
	Age  time.Duration // negative if the shard's clock was set back
}

// PreparedBranches lists the prepared branches that the cluster with this id has on the named shard.
func (f *Fleet) PreparedBranches(ctx context.Context, name, cluster string) (list []PreparedBranch, err error) {
	err = f.onPrimary(ctx, name, func(ctx context.Context, conn *pgx.Conn) error {
		list, err = preparedBranches(ctx, conn, cluster)
		return err
	})
	return list, err
}

// UnfinishedBranches is PreparedBranches for a caller that relies on the absence of a branch. No crash, and no failover
// to a synchronous standby, brings back one that is not listed.
func (f *Fleet) UnfinishedBranches(ctx context.Context, name, cluster string) (list []PreparedBranch, err error) {
	err = f.durably(ctx, name, func(ctx context.Context, conn *pgx.Conn) error {
		list, err = preparedBranches(ctx, conn, cluster)
		return err
	})
	return list, err
}

func preparedBranches(ctx context.Context, conn *pgx.Conn, cluster string) (list []PreparedBranch, err error) {
	rows, _ := conn.Query(ctx, `select x.gid, clock_timestamp() - x.prepared from `+ownBranchesSQL+` order by 2 desc`)
	var gid string
	var age time.Duration
	_, err = pgx.ForEachRow(rows, []any{&gid, &age}, func() error {
		if n, ok := parseBranchName(gid); ok && (n.Cluster == cluster || n.Cluster == "") {
			list = append(list, PreparedBranch{Name: n, Age: age})
		}
		return nil
	})
	return list, err
}

// Outcome returns the decision of a prepared branch. Nil means that the branch is to be rolled back, if it still
// exists. The error may be ErrUndecided.
//
// Either answer waits for the synchronous standby. That may lack a decision which the primary shows, or may have been
// promoted and have one which the former primary lacks.
func (f *Fleet) Outcome(ctx context.Context, n BranchName) (*Decision, error) {
	var found []Decision
	var open bool
	err := f.durably(ctx, n.Decider, func(ctx context.Context, conn *pgx.Conn) error {
		defer rollback(conn)
		if _, err := conn.Exec(ctx, beginSQL+`; set local lock_timeout = `+milliseconds(decisionWait)); err != nil {
			return err
		}
		tag, err := conn.Exec(ctx, `insert into ringside.decision (id, epoch, branches) values ($1::text::uuid, 0, '[]')
on conflict do nothing`, n.ID)
		if open = code(err) == codeLockNotAvailable; open {
			return errNothingRead
		}
		if err == nil && tag.RowsAffected() == 0 {
			found, err = queryDecisions(ctx, conn, `d.id = $1::text::uuid`, n.ID)
		}
		return err
	})
	switch {
	case open:
		return nil, ErrUndecided
	case err != nil || len(found) == 0:
		return nil, err
	}
	return &found[0], nil
}

// Decisions returns up to limit decisions that the named shard has had for at least age. It chooses at random, since
// the oldest may be those that have to wait.
func (f *Fleet) Decisions(ctx context.Context, name string, age time.Duration, limit int) (list []Decision, err error) {
	err = f.onPrimary(ctx, name, func(ctx context.Context, conn *pgx.Conn) error {
		list, err = queryDecisions(ctx, conn, olderSQL("d.at", "$1")+` order by random() limit $2`, age.Seconds(), limit)
		if code(err) == codeUndefinedTable { // its schema is not upgraded yet
			return nil
		}
		return err
	})
	return list, err
}

func queryDecisions(ctx context.Context, conn *pgx.Conn, condition string, args ...any) ([]Decision, error) {
	rows, _ := conn.Query(ctx, `select d.id::text, d.epoch, d.branches::text from ringside.decision d
where `+condition, args...)
	return pgx.CollectRows(rows, func(row pgx.CollectableRow) (d Decision, err error) {
		var branches []byte
		if err := row.Scan(&d.ID, &d.Epoch, &branches); err != nil {
			return d, err
		}
		if err := json.Unmarshal(branches, &d.Branches); err != nil {
			return d, fmt.Errorf("row %s of ringside.decision is not ringside's: %w", d.ID, err)
		}
		return d, nil
	})
}

// DeleteDecisions deletes decisions of the named shard. No branch of theirs may be prepared: it would be rolled back.
func (f *Fleet) DeleteDecisions(ctx context.Context, name string, ids []string) error {
	return f.runOn(ctx, name, pgpool.Control, func(ctx context.Context, conn *pgx.Conn) error {
		_, err := conn.Exec(ctx, `delete from ringside.decision where id = any($1::text[]::uuid[])`, ids)
		return err
	})
}

// FinishBranch commits a prepared branch on the named shard, or rolls it back. After a nil error the branch is gone;
// finished says whether by this call. A commit is on the synchronous standbys then. The error may be a *RoleError.
func (f *Fleet) FinishBranch(ctx context.Context, name string, n BranchName, commit bool) (finished bool, err error) {
	p, err := f.pool(name)
	if err != nil {
		return false, err
	}
	var refused *RoleError
	finish := func(ctx context.Context, conn *pgx.Conn) (err error) {
		if finished, err = finishBranch(ctx, conn, n, commit); errors.As(err, &refused) {
			return nil // the session and the shard are well
		}
		if err == nil && commit { // statement_timeout ends the wait of COMMIT PREPARED, which then succeeds
			return blameStandby(name, pgpool.AwaitDurable(ctx, conn))
		}
		return err
	}
	if p.sessions.Stats(time.Now()).Pooled { // a pooler would give the role to other clients
		err = p.runDirect(ctx, p.ifPrimary(finish))
	} else {
		err = p.run(ctx, pgpool.Control, p.ifPrimary(finish))
	}
	if refused != nil {
		return false, refused
	}
	return finished, err
}

func finishBranch(ctx context.Context, conn *pgx.Conn, n BranchName, commit bool) (finished bool, err error) {
	var roles RoleError
	var allowed bool
	err = conn.QueryRow(ctx, `select quote_ident(current_user), coalesce(quote_ident(x.owner), ''),
	x.owner is not distinct from current_user or (select r.rolsuper from pg_roles r where r.rolname = current_user)
from `+ownBranchesSQL+` and x.gid = $1`, n.String()).Scan(&roles.Role, &roles.Owner, &allowed)
	switch {
	case errors.Is(err, pgx.ErrNoRows):
		return false, nil
	case err != nil:
		return false, err
	case !allowed && roles.Owner == "":
		return false, &roles
	case !allowed:
		defer restoreRole(ctx, conn, roles.Role)
		if _, err := conn.Exec(ctx, "set role "+roles.Owner); code(err) == codeNotPermitted {
			return false, &roles
		} else if err != nil {
			return false, err
		}
	}
	for {
		switch _, err := conn.Exec(ctx, n.FinishSQL(commit)); code(err) {
		case codeUndefinedObject:
			return false, nil
		case codeBusy:
			time.Sleep(busyPause) // ctx ends the next attempt
		default:
			return err == nil, err
		}
	}
}

// restoreRole closes a session that might stay in another role.
func restoreRole(ctx context.Context, conn *pgx.Conn, role string) {
	if _, err := conn.Exec(ctx, "set role "+role); err != nil {
		_ = conn.Close(ctx) // the pool drops it either way
	}
}

// runDirect is run with a connection of its own, past the pooler.
func (p *pool) runDirect(ctx context.Context, do work) error {
	ctx, cancel := context.WithTimeout(ctx, p.cfg.ConnectTimeout+p.cfg.loadLimit())
	defer cancel()
	options := p.connectionOptions()
	options.OwnSession = true
	conn, err := pgpool.Connect(ctx, *p.directDSN.Load(), options)
	if err != nil {
		return translate(p.name, err)
	}
	defer conn.Close(ctx)
	return translate(p.name, do(ctx, conn))
}

// onPrimary runs do in a session of the named shard, under ifPrimary.
func (f *Fleet) onPrimary(ctx context.Context, name string, do work) error {
	p, err := f.pool(name)
	if err != nil {
		return err
	}
	return p.run(ctx, pgpool.Control, p.ifPrimary(do))
}

// errNothingRead ends the work of durably without an error, and without a wait.
var errNothingRead = errors.New("there is nothing to make durable")

// durably is onPrimary for a read on which another shard will act. After a nil error the synchronous standbys have all
// that it has seen.
func (f *Fleet) durably(ctx context.Context, name string, read work) error {
	if err := requireStandby(name, f.FailoverState(name)); err != nil {
		return err
	}
	return f.onPrimary(ctx, name, func(ctx context.Context, conn *pgx.Conn) error {
		switch err := read(ctx, conn); {
		case errors.Is(err, errNothingRead):
			return nil
		case err != nil:
			return err
		}
		return blameStandby(name, pgpool.AwaitDurable(ctx, conn))
	})
}

// requireStandby spares the pool a session that would only wait for a stalled standby.
func requireStandby(name string, state FailoverState) error {
	if state.Stalled {
		return &shard.DownError{Shard: name, Err: errors.New("its commits wait for a synchronous standby")}
	}
	return nil
}

// blameStandby keeps a cancelled wait from being taken for a broken connection.
func blameStandby(name string, err error) error {
	if errors.Is(err, pgpool.ErrNotDurable) {
		return &shard.DownError{Shard: name, Err: err}
	}
	return err
}

// ifPrimary guards work that draws conclusions from what a database lacks. A standby or another shard lacks it too.
func (p *pool) ifPrimary(do work) work {
	return func(ctx context.Context, conn *pgx.Conn) error {
		var name string
		var standby bool
		switch err := conn.QueryRow(ctx, `select shard, pg_is_in_recovery() from ringside.view`).Scan(&name, &standby); {
		case errors.Is(err, pgx.ErrNoRows):
			return &shard.DownError{Shard: p.name, Err: errNotSetUp}
		case err != nil:
			return err
		case name != p.name:
			return &WrongShardError{Shard: p.name, Holds: name}
		case standby:
			return &shard.DownError{Shard: p.name, Err: errReadOnly}
		}
		return do(ctx, conn)
	}
}
