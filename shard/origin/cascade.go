package origin

import (
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5/pgconn"

	"ringside/shard"
	"ringside/shard/keyspace"
)

// A write cascades if a foreign key's action, a trigger, a rule or a function changes further rows. A write that may do
// so (reach.go) turns the report triggers on for its transaction, and fires its deferred triggers before COMMIT. Where
// a table lacks its report trigger, the server's statistics tell whether the transaction has changed it. None of this
// calls a function of ringside's schema, which may be older than the sidecar.

// ErrCascadeUnknown means that a Tx had to repeat its statement after Cascade, and that the repetition may change rows
// which the caller has not poisoned. Nothing is written, and the caller may begin again at once.
var ErrCascadeUnknown = fmt.Errorf("the write was repeated, and may change other rows now: %w", shard.ErrLocked)

// changedRowsSQL counts the changes of the relation w.id that the session has not yet added to the statistics. That
// includes earlier transactions, so only a difference within one transaction has a meaning.
const changedRowsSQL = `pg_stat_get_xact_tuples_inserted(w.id) + pg_stat_get_xact_tuples_updated(w.id)
	+ pg_stat_get_xact_tuples_deleted(w.id)`

// beforeCascadeSQL precedes the statement. $1: watchList.relations.
const beforeCascadeSQL = `select set_config('ringside.reporting', 'on', true), set_config('ringside.changed_before',
	array(select ` + changedRowsSQL + ` from unnest($1::oid[]) w(id))::text, true)`

const fireDeferredSQL = `set constraints all immediate`

// alteredSQL lists the relations that a trigger may have altered or dropped. pg_locks is dear, so it is read only if
// the session has changed the catalogs lately.
const alteredSQL = `select case when pg_stat_get_xact_tuples_updated('pg_catalog.pg_class'::regclass)
		+ pg_stat_get_xact_tuples_deleted('pg_catalog.pg_class'::regclass)
		+ pg_stat_get_xact_tuples_updated('pg_catalog.pg_attribute'::regclass) > 0
	then array(select l.relation from pg_catalog.pg_locks l
		where l.pid = pg_backend_pid() and l.locktype = 'relation' and l.mode = 'AccessExclusiveLock') end`

// afterCascadeSQL lists changedRelation. $1, $2: watchList.relations and reporters. The transaction's lock on a changed
// relation has kept its triggers as they were. For the test of tgqual see ringside.reports.
const afterCascadeSQL = `select json_agg(json_build_object('index', w.n - 1, 'rows', c.count, 'reported', (
	select g.tgenabled = 'A' and g.tgqual::text ^@ '{BOOLEXPR' from pg_catalog.pg_trigger g
	where g.tgrelid = w.id and g.tgname = ('ringside_report_' || w.reporter)::name), 'altered', w.id = any (a.ids)))
from (` + alteredSQL + ` offset 0) a(ids),
	unnest($1::oid[], $2::text[], current_setting('ringside.changed_before')::bigint[])
	with ordinality w(id, reporter, earlier, n), lateral (select ` + changedRowsSQL + ` - w.earlier) c(count)
where c.count <> 0 or w.id = any (a.ids) or not current_setting('track_counts')::boolean`

// changedRelation is a relation that a write may have changed.
type changedRelation struct {
	Index    int   // in the watchList
	Rows     int64 // with those of aborted subtransactions; 0 if the server does not count
	Reported bool  // its report trigger works
	Altered  bool  // by DDL, which no trigger reports
}

// reportKey is where a session keeps the Report of its present write.
const reportKey = "ringside.report"

// withReports extends pgpool's handler of notices, without which a cancelled wait for a standby would go unnoticed.
func withReports(next pgconn.NoticeHandler) pgconn.NoticeHandler {
	return func(conn *pgconn.PgConn, n *pgconn.Notice) {
		next(conn, n)
		if r, ok := conn.CustomData()[reportKey].(*Report); ok {
			r.Note([]byte(n.Code), []byte(n.Message), []byte(n.Detail))
		}
	}
}

// Cascade returns what the write has changed in the tables of keyspaces, which may include its own row. It waits for
// the shard only if the write may cascade or its rows are taken (UniqueWatch); otherwise it returns nil at once.
// It may be called once.
//
// An error is one of Commit's, and ends the Tx with nothing written. After Cascade, the methods that commit may return
// ErrCascadeUnknown.
func (t *Tx) Cascade() (*Report, error) {
	t.cascadeTaken = true
	for t.awaits() {
		err := t.await()
		if err == nil {
			break
		}
		t.cleanUp()
		if err := t.restart(err); err != nil {
			t.ended = true
			return nil, err
		}
	}
	return t.report, nil
}

// Include names the keys of a cascade, which CommitWithOutbox adds to the outbox too.
func (t *Tx) Include(keys []keyspace.Key) { t.included = keys }

// cascadeAnswers reads the answers that follow the statement's, and completes the report.
func (w *write) cascadeAnswers(p *pipeline) error {
	if _, err := p.done(); err != nil {
		return err
	}
	var changed []changedRelation
	if err := p.row(&changed); err != nil {
		return err
	}
	for _, ks := range w.statement.table.unreported(changed, w.outcome.Applied) {
		w.report.AddAll(ks)
		w.pool.cascadedTo.Store(ks.Table, true)
	}
	return nil
}

// unreported returns the keyspaces in which a write of t has changed rows whose keys its caller cannot know.
func (t *table) unreported(changed []changedRelation, applied bool) (keyspaces []*keyspace.Keyspace) {
	inTree := func(c changedRelation) bool {
		return slices.Contains(t.reach.Trees[t.name], t.watched.relations[c.Index])
	}
	// If one row of t has changed, it is the written one, unless a rule has replaced the statement.
	first := slices.IndexFunc(changed, inTree)
	onlyOwn := applied && !t.rules && !slices.ContainsFunc(changed, func(c changedRelation) bool {
		return inTree(c) && (c.Rows != 1 || t.watched.relations[c.Index] != t.watched.relations[changed[first].Index])
	})
	for _, c := range changed {
		ks := t.watched.keyspaces[c.Index]
		known := c.Reported || onlyOwn && inTree(c) && slices.Contains(t.family.members, ks)
		if !known || c.Altered {
			keyspaces = append(keyspaces, ks)
		}
	}
	return keyspaces
}
