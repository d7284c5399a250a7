package cdc

import (
	"encoding/json"
	"fmt"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"ringside/internal/pgpool"
	"ringside/shard/internal/pollsql"
)

// sight is what the shard says about how it is followed.
type sight struct {
	past      history
	follower  string
	keyspaces []string // those that the follower knows, each as describe gives it, and its marks
	age       time.Duration
	aged      bool // age is known
	due       due
	slot      *slotInfo // nil: there is none
	published bool      // the publication exists
	database  string
	walLevel  string
	keep      string // max_slot_wal_keep_size
	report    report // of the holder of the lease
	won       bool   // the question claimed the lease, and got it
}

// streamed reports whether a sidecar reads the shard's slot.
func (s sight) streamed() bool {
	return s.slot != nil && s.slot.active && s.slot.database == s.database
}

// leftovers reports whether the database has a slot or a publication of ringside.
func (s sight) leftovers() bool {
	return s.published || s.slot != nil && s.slot.database == s.database
}

// due is what must be flushed before the shard can be said to be followed. It is written down before the reason for it
// goes away, so that it survives the sidecar that was to do it.
type due struct {
	keyspaces []string // by name; allKeyspaces stands for all
	why       string
	seq       int64 // rises whenever something is added
}

const allKeyspaces = "*"

type sightJSON struct {
	Shard, Database, Past, System, Follower, Why, Level, Keep string
	Timeline, Seq, Retained                                   int64
	Keyspaces, Due                                            []string
	Age                                                       *float64
	Published, Won, Stored                                    bool
	Report                                                    report
	// Slot is the whole row, since its columns depend on the server's version.
	Slot *struct {
		Plugin, Database  string
		Temporary, Active bool
		Process           int    `json:"active_pid"`
		WALStatus         string `json:"wal_status"`
		Safe              *int64 `json:"safe_wal_size"`
		Invalidated       string `json:"invalidation_reason"`
	}
}

// asker puts the question for a sight and reads its answer. It is safe for concurrent use.
type asker struct {
	shard, slot string
	// Aurora raises an error in pg_current_wal_lsn unless wal_level is logical, and a role may lack the right to call
	// it. So a statement names it only after that level was seen, and until the server refuses it.
	logical, refused atomic.Bool
	stored           atomic.Bool // by the last answer: the shard has the function ringside.sight
}

// claim is a request for the shard's lease. The zero value requests nothing.
type claim struct {
	token, sidecar string
	follows        bool // the sidecar wants to follow the log
	lease          time.Duration
}

// question is one use of an asker.
type question struct {
	asker *asker
	sql   string
	args  []string

	measured bool
}

func (a *asker) question(c claim) question {
	q := question{asker: a, measured: a.logical.Load() && !a.refused.Load(), args: []string{
		a.slot, a.shard, c.token, c.sidecar, strconv.FormatBool(c.follows), milliseconds(c.lease) + " ms",
	}}
	switch stored := a.stored.Load(); {
	case stored && q.measured:
		q.sql = pollsql.StoredMeasuredSight
	case stored:
		q.sql = pollsql.StoredSight
	case q.measured:
		q.sql = pollsql.MeasuredSight
	default:
		q.sql = pollsql.Sight
	}
	return q
}

var errNotInstalled = &notReadyError{"the schema ringside is not installed there, or is older than this sidecar"}

// read turns the outcome of the question into a sight. The error is a *notReadyError when the shard is not installed,
// or is another.
func (q question) read(answer string, err error) (sight, error) {
	if err != nil {
		q.asker.logical.Store(false)
		q.asker.stored.Store(false)
	}
	switch c := code(err); {
	case q.measured && pgpool.IsWithheld(err) && !strings.Contains(err.Error(), "ringside."):
		q.asker.refused.Store(true)
		return sight{}, err
	case c == codeUndefinedTable, c == codeUndefinedSchema, c == codeUndefinedFunction, err == nil && answer == "":
		return sight{}, errNotInstalled
	case err != nil:
		return sight{}, err
	}
	var j sightJSON
	if err := json.Unmarshal([]byte(answer), &j); err != nil {
		return sight{}, err
	}
	if j.Shard != q.asker.shard {
		return sight{}, &notReadyError{fmt.Sprintf("the database is that of shard %q", j.Shard)}
	}
	q.asker.logical.Store(j.Level == "logical")
	q.asker.stored.Store(j.Stored)
	return j.sight(), nil
}

func (j sightJSON) sight() sight {
	v := sight{
		past: history{j.Past, j.System, j.Timeline}, follower: j.Follower, keyspaces: j.Keyspaces,
		due: due{j.Due, j.Why, j.Seq}, published: j.Published, database: j.Database, walLevel: j.Level, keep: j.Keep,
		report: j.Report, won: j.Won,
	}
	if j.Age != nil && *j.Age >= 0 { // else the server's clock has been set back since, and nothing is known
		v.age, v.aged = time.Duration(*j.Age*float64(time.Second)), true
	}
	if s := j.Slot; s != nil {
		v.slot = &slotInfo{
			plugin: s.Plugin, database: s.Database, temporary: s.Temporary, active: s.Active, process: s.Process,
			walStatus: s.WALStatus, invalidated: s.Invalidated, retained: j.Retained, safe: -1,
		}
		if s.Safe != nil {
			v.slot.safe = *s.Safe
		}
	}
	return v
}
