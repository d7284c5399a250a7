package origin

import (
	"encoding/hex"
	"encoding/json"
	"fmt"
	"regexp"
	"strconv"
	"time"
)

// This file has what the coordinator of a two-phase commit sends in a client's sessions (sql/42-twophase.sql). A branch
// is the part of the transaction on one shard. recovery.go has what a sidecar does in sessions of its own.

// Branch is a client's open transaction on one of several shards. PrepareSQL has run in it.
type Branch struct {
	Shard     string
	Tx        ClientTx
	Report    *Report
	Changed   Stripes // as in BranchName
	PrepareAs string  // as in BranchState
}

// ExecEach runs statements[i] in the session of branch i, all at the same time, and returns their errors. It skips
// empty statements. After an error that is no *pgconn.PgError, the statement may have succeeded.
type ExecEach func(statements []string) []error

// BranchName is the name of a prepared branch. It tells any sidecar where to find the decision.
type BranchName struct {
	Cluster string // its id; empty in format 1
	ID      string // of the decision
	Decider string // the shard that has the decision
	Number  int    // names are unique on a server, which may have several shards
	// Changed has the stripes of the rows that the branch may have changed. Zero says that they are not known.
	Changed Stripes
}

const branchPrefix = "ringside:"

var branchPattern = regexp.MustCompile(
	`^` + branchPrefix + `([0-9a-f]*):([0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}):([a-z0-9._-]+):([1-9][0-9]{0,4})` +
		`(?::([0-9a-f]{16}))?$`)

// String returns the name that pg_prepared_xacts shows. It needs no escapes in SQL.
func (n BranchName) String() string {
	name := fmt.Sprintf("%s%s:%s:%s:%d", branchPrefix, n.Cluster, n.ID, n.Decider, n.Number)
	if n.Changed != 0 {
		name += fmt.Sprintf(":%016x", uint64(n.Changed))
	}
	return name
}

// parseBranchName reports false for a name that String cannot have returned.
func parseBranchName(gid string) (BranchName, bool) {
	parts := branchPattern.FindStringSubmatch(gid)
	if parts == nil {
		return BranchName{}, false
	}
	number, _ := strconv.Atoi(parts[4])               // it has at most five digits
	changed, _ := strconv.ParseUint(parts[5], 16, 64) // 0 if the name has none
	n := BranchName{Cluster: parts[1], ID: parts[2], Decider: parts[3], Number: number, Changed: Stripes(changed)}
	return n, n.String() == gid
}

// PrepareSQL prepares the branch. role is BranchState.PrepareAs.
func (n BranchName) PrepareSQL(role string) string {
	sql := "prepare transaction '" + n.String() + "'"
	if role != "" {
		return "set local role " + role + "; " + sql
	}
	return sql
}

// FinishSQL is the statement that commits the prepared branch, or rolls it back.
func (n BranchName) FinishSQL(commit bool) string {
	if commit {
		return "commit prepared '" + n.String() + "'"
	}
	return "rollback prepared '" + n.String() + "'"
}

// Decision is the record that a transaction is committed. It has what a sidecar needs to complete the commit.
type Decision struct {
	ID       string
	Epoch    uint64          // of a topology that has the shards of all branches
	Branches []BranchChanges // by BranchName.Number; the first is the deciding one
}

// BranchChanges is what one branch has changed of cached rows.
type BranchChanges struct {
	Shard     string       `json:"shard"`
	Keys      []ChangedKey `json:"keys,omitempty"`
	Keyspaces []string     `json:"keyspaces,omitempty"` // whose changed keys are not known
}

// ChangedKey has a key's vnodes, so that a sidecar which lacks its keyspace can find its cached copies.
type ChangedKey struct {
	Key        []byte `json:"key"`
	CacheVnode uint16 `json:"vnode"`
	ShardVnode uint16 `json:"shard_vnode"`
}

// Decide makes tx the deciding branch, and returns the id of the decision. It must precede the preparing of any other.
func Decide(tx ClientTx, epoch uint64, branches []BranchChanges) (id string, err error) {
	row, err := tx.Exec(DecideSQL(epoch, branches))
	if err != nil {
		return "", err
	}
	if len(row) != 1 {
		return "", fmt.Errorf("ringside.decide returned %d columns instead of one", len(row))
	}
	return string(row[0]), nil
}

// DecideSQL returns the statement of Decide.
func DecideSQL(epoch uint64, branches []BranchChanges) string {
	encoded, _ := json.Marshal(branches) // strings and numbers always encode
	return fmt.Sprintf("select ringside.decide(%d, '%s')", epoch, hex.EncodeToString(encoded))
}

// BranchState is what a branch has done, and whether it can be prepared.
type BranchState struct {
	Wrote        bool // it may have changed rows or definitions
	Serializable bool
	HasRoom      bool   // max_prepared_transactions allows one more; known only if Wrote
	LackingGrant string // the statement without which no sidecar could finish the branch; known only if Wrote
	PrepareAs    string // the quoted role that must prepare the branch; empty: the client's
}

// fencedIdleLimit is how long a branch keeps its locks after FenceBranchSQL if its coordinator has stopped.
const fencedIdleLimit = 6 * time.Second

// FenceBranchSQL returns steps 1 and 2 of PrepareSQL, and then the statement whose row ParseBranchState takes. The
// other steps follow when all branches have got so far: they limit the time for which a branch may idle, and one
// shard's deferred triggers may take much longer than another's. Meanwhile the caller must send the session a Sync
// every few seconds, or the server ends it.
//
// byID says that the branch counts as having written if it has a transaction id. That is cheaper, and necessary if it
// may have run DDL.
func FenceBranchSQL(lockWait time.Duration, byID bool) string {
	return fmt.Sprintf("set local idle_in_transaction_session_timeout = %s; "+
		"savepoint %s; set local statement_timeout = %s; set local lock_timeout = %s; "+
		"set constraints all immediate; select * from ringside.describe_branch(current_user, %t)",
		milliseconds(fencedIdleLimit), commitSavepoint, milliseconds(deferredLimit), milliseconds(lockWait), byID)
}

// AfterFenceSQL adapts the statements of PrepareSQL to a branch that has run FenceBranchSQL. ReleaseView has to go back
// to the earlier savepoint, since the guard has taken its locks after that.
func AfterFenceSQL(prepareSQL string) string {
	return prepareSQL + "; release savepoint " + commitSavepoint
}

// KeptSinceSQL fails with RS002 if any rows may have left the shard lately. $1 int8: within how many milliseconds.
const KeptSinceSQL = `select ringside.kept_since($1)`

// ParseBranchState reads the row of FenceBranchSQL, which is in text format.
func ParseBranchState(row [][]byte) (BranchState, error) {
	if len(row) != 5 {
		return BranchState{}, fmt.Errorf("ringside.describe_branch returned %d columns instead of five", len(row))
	}
	is := func(column int) bool { return string(row[column]) == "t" }
	return BranchState{
		Wrote: is(0), Serializable: is(1), HasRoom: is(2), LackingGrant: string(row[3]), PrepareAs: string(row[4]),
	}, nil
}
