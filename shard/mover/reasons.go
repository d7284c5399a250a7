package mover

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/pgpool"
	"ringside/shard"
	"ringside/shard/origin"
)

// Every wait of a part has one reason, with what an operator can do about it. They are worded here.

// putOff is why a cut-over cannot be made now. It is tried again later.
type putOff struct{ why string }

func (e *putOff) Error() string { return e.why }

// shardError is an error of a shard's server, or of the connection to it.
type shardError struct {
	shard string
	err   error
}

func (e *shardError) Error() string { return fmt.Sprintf("shard %s: %v", e.shard, e.err) }
func (e *shardError) Unwrap() error { return e.err }

// sourceError is an error of the reading end of a stream of rows.
type sourceError struct{ error }

func (e *sourceError) Unwrap() error { return e.error }

// blame names the shard in an error that comes from its session. Other errors stay as they are.
func (s *side) blame(err error) error {
	if _, named := errors.AsType[*shardError](err); named || err == nil {
		return err
	}
	if _, read := errors.AsType[*sourceError](err); read {
		return &shardError{s.peer, err}
	}
	if code(err) != "" || s.conn == nil || s.conn.IsClosed() {
		return &shardError{s.shard, err}
	}
	return err
}

// longestDetail bounds what is quoted of a server's detail, which may hold a whole row.
const longestDetail = 300

// detailed adds the server's detail to a violated constraint: it names the value.
func detailed(err error) error {
	pg, ok := errors.AsType[*pgconn.PgError](err)
	if !ok || pg.Detail == "" || !strings.HasPrefix(pg.Code, "23") {
		return err
	}
	return fmt.Errorf("%w: %.*s", err, longestDetail, pg.Detail)
}

func (j *job) cancelling() string { return fmt.Sprintf("run ringside move cancel %d", j.spec.Move) }

// retrying words an error after which a step is tried again.
func (j *job) retrying(ctx context.Context, step shard.MoveStep, err error) string {
	at, named := errors.AsType[*shardError](err)
	var cure string
	switch c := code(err); {
	case step == shard.MovePublish && !named:
		cure = "the rows have moved, but the catalog does not take the new shard map; the move goes on when it does"
	case pgpool.NeedsDirectDSN(err):
		cure = "the move goes on once the sidecars have that setting"
	case named && (c == "55P03" || c == "57014") && !j.block.active():
		cure = j.lockHolder(ctx, at.shard)
	case named && c == "53100":
		cure = "the move goes on when that shard has free disk space"
	case named && c == "53300":
		cure = "the move goes on when that server has a connection to spare"
	case named && (c == "" || strings.HasPrefix(c, "57P") || strings.HasPrefix(c, "08")):
		cure = "bring that shard back; until then the move can neither end nor be undone"
		if c == "" {
			cure += "; " + syncCure
		}
	}
	switch {
	case cure != "":
	case step > shard.MoveCommit:
		cure = "correct that; the step is tried again until it succeeds"
	default:
		cure = "the step is tried again; correct that, or " + j.cancelling()
	}
	return fmt.Sprintf("%v: %s", detailed(err), cure)
}

// openSQL lists transactions that have written in this database, as far as the role may see them. A prepared one
// belongs to no process, and stays open until it is ended by name.
const openSQL = `select format('process %s', a.pid) as who, a.xact_start as since from pg_stat_activity a
	where a.datname = current_database() and a.backend_xid is not null and a.pid <> pg_backend_pid()
	union all select format('prepared transaction %L', x.gid), x.prepared from pg_prepared_xacts x
		where x.database = current_database()`

// holderSQL names the oldest transaction with a lock l that meets a condition, and the statement that ends it. The
// locks of a prepared transaction have no process, but share a virtual transaction with the lock on its id. The age of
// another role's transaction is hidden without pg_monitor.
const holderSQL = `with held as materialized (select * from pg_catalog.pg_locks where granted)
select case when x.gid is null then 'process ' || l.pid else format('prepared transaction %%L', x.gid) end
		|| coalesce(', for ' || date_trunc('second', now() - coalesce(x.prepared, a.xact_start)), ''),
	case when x.gid is null then format('select pg_terminate_backend(%%s)', l.pid)
		else format('rollback prepared %%L', x.gid) end
from held l
left join pg_catalog.pg_stat_activity a on a.pid = l.pid
left join (held own join pg_catalog.pg_prepared_xacts x on x.transaction = own.transactionid)
	on l.pid is null and own.virtualtransaction = l.virtualtransaction
where (x.gid is not null or a.application_name not like '` + application + `%%')
	and l.database = (select d.oid from pg_catalog.pg_database d where d.datname = current_database()) and %s
order by coalesce(x.prepared, a.xact_start) nulls first limit 1`

// holder words which transaction on a shard has such a lock; empty: none is known. It asks over a session of its own,
// since the part's may be lost or in a failed transaction.
func (j *job) holder(ctx context.Context, name, lock string) (text string) {
	ctx, cancel := context.WithTimeout(ctx, overdue)
	defer cancel()
	err := onShard(ctx, name, j.deps, func(ctx context.Context, conn *pgx.Conn) error {
		var who, end string
		err := conn.QueryRow(ctx, fmt.Sprintf(holderSQL, lock)).Scan(&who, &end)
		if err == nil {
			text = fmt.Sprintf("an open transaction on shard %s is in the way (%s): let it finish, or run %s there",
				name, who, end)
		}
		return err
	})
	if err != nil && !errors.Is(err, pgx.ErrNoRows) {
		j.log.Debug("the holder of a lock cannot be found", "error", err)
	}
	return text
}

// lockHolder names the transaction that a statement has probably waited for: one that locks a whole table that the
// mover uses, or else rows of one.
func (j *job) lockHolder(ctx context.Context, name string) string {
	const used = `l.relation in (select tgrelid from pg_catalog.pg_trigger where tgname = 'ringside_guard'
		union all select oid from pg_catalog.pg_class where relnamespace = 'ringside'::regnamespace)`
	const whole = ` and l.mode in ('ShareLock', 'ShareRowExclusiveLock', 'ExclusiveLock', 'AccessExclusiveLock')`
	if text := j.holder(ctx, name, used+whole); text != "" {
		return text
	}
	return j.holder(ctx, name, used+` and l.mode in ('RowShareLock', 'RowExclusiveLock')`)
}

// busy says which transaction holds the lock that the source's barrier waits for.
func (j *job) busy(ctx context.Context) string {
	lock := fmt.Sprintf(`l.locktype = 'advisory' and l.classid = %d and l.objid = 0`, origin.LockGlobal)
	if text := j.holder(ctx, j.spec.From, lock); text != "" {
		return text
	}
	return fmt.Sprintf("shard %s always had an open transaction that writes for longer than %v: "+
		"shorten such transactions",
		j.spec.From, queuedTime)
}

// tooSlow is the reason for a freeze that ran out of time with nothing in particular to wait for.
func (c *cutOver) tooSlow() error {
	return fmt.Errorf("%w (%v) while the last %d changed rows were compared between shard %s and shard %s: "+
		"raise limits.move_cutover if they are far away, or reduce their load, or %s and move fewer vnodes at a time",
		errLate, c.block.most, len(c.comparer.touched), c.spec.From, c.spec.To, c.cancelling())
}

// viewFacts is what decides whether a shard's view can be held for a cut-over.
type viewFacts struct {
	Epoch      int64
	Done       bool  // the phase
	Cutover    int64 // another part that holds the view; 0: none
	FlushDue   []string
	FlushWhy   string
	Follower   string
	Slot       string // empty: there is none
	SlotActive bool
	Unread     bool // the log was not read up to the part's last step
}

func (s *side) viewFacts(ctx context.Context, tx pgx.Tx) (viewFacts, error) {
	rows, err := tx.Query(ctx, `select v.epoch, v.phase = 3, coalesce(nullif(v.cutover, $1), 0),
	c.flush_due, c.flush_why, c.follower,
	coalesce(r.slot_name::text, ''), coalesce(r.active, false),
	coalesce(c.beat, '-infinity') < p.changed_at and p.changed_at <= clock_timestamp()
from ringside.view v join ringside.part p on p.id = $1 cross join ringside.cdc c
left join pg_catalog.pg_replication_slots r on r.slot_name = c.slot`, s.part)
	if err != nil {
		return viewFacts{}, err
	}
	return pgx.CollectOneRow(rows, pgx.RowToStructByPos[viewFacts])
}

// obstacle says why the view of a shard could not be held at an epoch. Pure.
func (f viewFacts) obstacle(name string, epoch uint64, source, followed bool) string {
	const seeNodes = "ringside nodes shows the error"
	switch {
	case f.Cutover != 0:
		return fmt.Sprintf("shard %s is in the cut-over of part %d: see that part in ringside move status",
			name, f.Cutover)
	case !f.Done || uint64(f.Epoch) != epoch:
		return behind(name, uint64(f.Epoch), epoch)
	case followed && len(f.FlushDue) > 0:
		return fmt.Sprintf("shard %s owes a flush of keyspace %s (%s), which its WAL reader performs: "+
			"if this lasts, %s",
			name, strings.Join(f.FlushDue, ", "), f.FlushWhy, seeNodes)
	case followed && source && f.Slot != "" && f.Unread && !f.SlotActive:
		return fmt.Sprintf("changes of shard %s are still to be read from its log, and no sidecar follows slot %s: "+
			"%s; if the shard is not to be followed, run select pg_drop_replication_slot(%s) there",
			name, f.Slot, seeNodes, quoteText(f.Slot))
	case followed && source && f.Slot != "" && f.Unread:
		return fmt.Sprintf("changes of shard %s are still to be read from its log by sidecar %s (slot %s): "+
			"if this lasts, %s",
			name, f.Follower, f.Slot, seeNodes)
	}
	return fmt.Sprintf("shard %s was not ready a moment ago", name)
}

// behind words that a shard has not settled at the topology's epoch. Pure.
func behind(name string, at, epoch uint64) string {
	if at == 0 {
		return fmt.Sprintf("shard %s has not confirmed its view to the driving sidecar lately: "+
			"ringside nodes shows the error", name)
	}
	return fmt.Sprintf("shard %s, at epoch %d, has not settled at the topology's epoch %d: if this lasts, "+
		"look for an open transaction there, and see ringside nodes", name, at, epoch)
}

// outboxReason words that rows of the part stand in the source's outbox.
func (j *job) outboxReason(rows int64, oldest time.Duration) error {
	return fmt.Errorf("%w: %d on shard %s, for %v; "+
		"bring back or remove the cache server that ringside nodes shows as failing",
		errOwed, rows, j.spec.From, oldest.Round(time.Second))
}
