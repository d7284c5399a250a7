package origin

import (
	"encoding/hex"
	"fmt"
	"strconv"
	"strings"
	"time"

	"ringside/internal/each"
	"ringside/shard/keyspace"
)

// ClientTx is the open transaction of a SQL client, on the client's own session. Its methods block. Their error is a
// *pgconn.PgError if the shard has refused and committed nothing. Only that of Commit can wrap
// shard.ErrOutcomeUnknown. Any other error means that the connection was lost before COMMIT was sent.
type ClientTx interface {
	// Exec runs statements by the simple protocol, and returns the last row. Notices go to the transaction's Report.
	Exec(sql string) (lastRow [][]byte, err error)
	// Commit runs the statements in before, which may be empty, and then COMMIT.
	Commit(before string) error
}

// The statements below run under the client's settings. So they are ASCII, have no backslash, and name the schema of
// every function.

const commitSavepoint = "ringside_commit"

// deferredLimit bounds a transaction's deferred triggers, whose work grows with the rows that it has written. It need
// not fit into the life of the poison, which is put afterwards.
const deferredLimit = 10 * time.Minute

// codeOutboxFull is raised by ringside.remember_keys of a schema before 15.
const codeOutboxFull = "RS103"

// ReportedTable is the table of a keyspace, as PrepareSQL looks for it.
type ReportedTable struct {
	Reporter string // its ID
	Schema   string // empty if it is not known: then a table of that name counts in every schema
	Name     string
}

// PrepareSQL returns the statements that make a client's transaction ready for COMMIT; Report.Prepared takes their last
// row. altered says that the transaction has run DDL. The shard checks tables fastest if they are sorted by Reporter.
// In this order, the statements
//
//  1. set a savepoint, for ReleaseView;
//  2. fire the deferred triggers as the client's role, so that no row changes during COMMIT. The guard is among them;
//  3. limit the time until COMMIT to WriteTimeout for each further statement and each pause;
//  4. name the tables whose changes may not have been reported;
//  5. if rows were reported, hold the shard's view and return it.
func (f *Fleet) PrepareSQL(tables []ReportedTable, altered bool) string {
	limit := milliseconds(f.cfg.WriteTimeout)
	return fmt.Sprintf("savepoint %s; set local statement_timeout = %s; set local lock_timeout = %s; "+
		"set constraints all immediate; select ringside.prepare_commit(%s, %s, %s, %t, '%[3]s')",
		commitSavepoint, milliseconds(deferredLimit), limit,
		arrayLiteral(tables, func(t ReportedTable) string { return t.Reporter }),
		arrayLiteral(tables, func(t ReportedTable) string { return hexElement([]byte(t.Schema)) }),
		arrayLiteral(tables, func(t ReportedTable) string { return hexElement([]byte(t.Name)) }), altered)
}

// HoldView does step 5 of PrepareSQL for a transaction that has reported rows and has not counted them, as after a
// rollback to a savepoint or RESET ALL.
func HoldView(tx ClientTx, r *Report) error {
	row, err := tx.Exec("select ringside.hold_view()")
	if err != nil {
		return err
	}
	return r.Prepared(row)
}

// ExtendCommit adds extra to the limits of step 3 of PrepareSQL. The poison must then live longer too.
func (f *Fleet) ExtendCommit(tx ClientTx, extra time.Duration) error {
	_, err := tx.Exec(fmt.Sprintf("set local idle_in_transaction_session_timeout = %s; "+
		"set local statement_timeout = %[1]s", milliseconds(f.cfg.WriteTimeout+extra)))
	return err
}

// ReleaseView undoes PrepareSQL, and lets the transaction idle for wait. It reports whether the shard's view is free to
// change. It is not if the guard has taken the lock earlier, as it does where it is not deferred.
func (f *Fleet) ReleaseView(tx ClientTx, wait time.Duration) (released bool, err error) {
	row, err := tx.Exec(fmt.Sprintf("rollback to savepoint %s; set local idle_in_transaction_session_timeout = %s; "+
		"select ringside.holds_view()", commitSavepoint, milliseconds(wait+f.cfg.WriteTimeout)))
	return len(row) == 1 && string(row[0]) == "f", err
}

// CommitWithOutbox adds keys to the shard's outbox and commits a prepared transaction, as Tx.CommitWithOutbox does.
func CommitWithOutbox(tx ClientTx, keys []keyspace.Key) error {
	return outboxError(tx.Commit(rememberKeysSQL(keys)))
}

// AddToOutbox is CommitWithOutbox for a branch of a two-phase commit. It does not commit.
func AddToOutbox(tx ClientTx, keys []keyspace.Key) error {
	_, err := tx.Exec(rememberKeysSQL(keys))
	return outboxError(err)
}

func rememberKeysSQL(keys []keyspace.Key) string {
	return fmt.Sprintf("select ringside.remember_keys(%s, %s, %s, %s)",
		arrayLiteral(keys, func(k keyspace.Key) string { return hexElement(k.Text) }),
		arrayLiteral(keys, func(k keyspace.Key) string { return strconv.Itoa(int(k.CacheVnode)) }),
		arrayLiteral(keys, func(k keyspace.Key) string { return strconv.Itoa(int(k.ShardVnode)) }),
		arrayLiteral(keys, func(k keyspace.Key) string { return hexElement(k.ShardKey) }))
}

func outboxError(err error) error {
	if code(err) == codeOutboxFull {
		return ErrOutboxFull
	}
	return err
}

// arrayLiteral returns an SQL constant for an array. The elements must need no escapes.
func arrayLiteral[T any](of []T, element func(T) string) string {
	elements := each.Map(of, element)
	return "'{" + strings.Join(elements, ",") + "}'"
}

func hexElement(text []byte) string { return `"` + hex.EncodeToString(text) + `"` }
