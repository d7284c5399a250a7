package origin

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"slices"
	"strings"
	"time"

	"ringside/internal/each"
	"ringside/internal/tabletoken"
	"ringside/shard"
	"ringside/shard/keyspace"
)

// The SQLSTATEs of the notices of ringside.report (sql/41-report.sql). Their message is a Reporter's ID.
const (
	codeReportedRow  = "RS101" // DETAIL is the old and new keys of rows
	codeReportedMany = "RS102" // rows have changed that are not reported
)

// The bounds of a Report. A client can raise the trigger's notices itself, so the trigger's own bound is not enough.
const (
	mostReportedKeys  = 200_000 // the old and new keys of 100,000 rows
	mostReportedBytes = 32 << 20
	mostReporters     = 256
)

// Reporter is the trigger that reports the changed keys of a keyspace. Keyspaces on one table that have the same key
// columns share it.
type Reporter struct {
	ID      string   // in the trigger's name and in its notices
	Columns []string // whose values it reports, sorted
}

const reporterIDLength = 16

// ReporterOf returns the Reporter of a keyspace. It depends on no other keyspace, so sidecars agree on it even while
// their configurations differ.
func ReporterOf(ks *keyspace.Keyspace) Reporter {
	columns := each.Map(ks.Fields, func(f keyspace.Field) string { return f.Name })
	slices.Sort(columns)
	sum := sha256.Sum256([]byte(ks.Table + "\x00" + strings.Join(columns, "\x00")))
	return Reporter{ID: hex.EncodeToString(sum[:reporterIDLength/2]), Columns: columns}
}

// Report collects what a SQL transaction or a write has changed in keyspaces and cached tables. It keeps the keys of
// changes that were rolled back to a savepoint, since invalidating too much is harmless. The zero value is ready for
// use. It is for one goroutine at a time.
type Report struct {
	changes   map[string]*changes // by Reporter.ID
	keys      int                 // in all of changes
	bytes     int                 // of those keys
	overflow  bool                // there were too many reporters, so any keyspace may have changed
	tokens    []tabletoken.ID
	notices   int
	view      shard.View
	notBefore time.Time
	waits     []func()
}

// changes is what one Reporter has reported.
type changes struct {
	keys  map[string]struct{} // each is the hexadecimal values of the columns, joined by commas
	bytes int
	many  bool // other rows have changed too; keys is nil
}

// Note takes a NoticeResponse of the client's session. It reports whether the notice is ringside's, which the client
// is not to see. It keeps none of its arguments.
func (r *Report) Note(code, message, detail []byte) bool {
	if string(code) == tabletoken.NoticeCode {
		return r.noteTokens(tabletoken.Split(message))
	}
	if len(message) != reporterIDLength {
		return false
	}
	switch string(code) {
	case codeReportedRow:
		for key := range bytes.FieldsSeq(detail) {
			r.addKey(message, key)
		}
	case codeReportedMany:
		r.addMany(message)
	default:
		return false
	}
	r.notices++
	return true
}

// Notices returns how many of ringside's notices the Report has taken.
func (r *Report) Notices() int { return r.notices }

func (r *Report) addKey(id, key []byte) {
	if len(key) > 3*keyspace.MaxKeyLen { // two digits a byte, and the commas: no key names that row
		return
	}
	c := r.of(id)
	if c == nil || c.many {
		return
	}
	switch _, known := c.keys[string(key)]; {
	case known:
	case r.keys == mostReportedKeys || r.bytes+len(key) > mostReportedBytes:
		r.addMany(id)
	default:
		c.keys[string(key)] = struct{}{}
		r.keys, r.bytes, c.bytes = r.keys+1, r.bytes+len(key), c.bytes+len(key)
	}
}

// AddAll notes that any row of a keyspace may have changed.
func (r *Report) AddAll(ks *keyspace.Keyspace) { r.addMany([]byte(ReporterOf(ks).ID)) }

func (r *Report) addMany(id []byte) {
	if c := r.of(id); c != nil {
		r.keys, r.bytes = r.keys-len(c.keys), r.bytes-c.bytes
		*c = changes{many: true}
	}
}

// of returns the changes of a Reporter, or nil if there is no room for another one.
func (r *Report) of(id []byte) *changes {
	if c := r.changes[string(id)]; c != nil {
		return c
	}
	if len(r.changes) == mostReporters {
		r.overflow = true
		return nil
	}
	if r.changes == nil {
		r.changes = map[string]*changes{}
	}
	c := &changes{keys: map[string]struct{}{}}
	r.changes[string(id)] = c
	return c
}

// onlyAltered follows the ID of a table that has no unreported changes but those of DDL.
const onlyAltered = "?"

// Prepared takes the last row of the statements of PrepareSQL. It leaves out what DDL has done to a table that still
// has its triggers, since most DDL changes no row. So the caller must compare Fleet.Fingerprints from before and after
// the commit of a transaction that has run DDL, or for which the shard has sent the notice ringside_altered.
func (r *Report) Prepared(row [][]byte) error {
	if len(row) != 1 {
		return fmt.Errorf("ringside.prepare_commit returned %d columns instead of one", len(row))
	}
	view, unreported, _ := bytes.Cut(row[0], []byte(" "))
	if r.view = (shard.View{}); len(view) > 0 {
		r.view = parseView(string(view))
	}
	ids := bytes.Fields(unreported)
	for i := 0; i < len(ids); i++ {
		if i+1 < len(ids) && string(ids[i+1]) == onlyAltered {
			i++
		} else {
			r.addMany(ids[i])
		}
	}
	return nil
}

// Empty reports whether there is nothing to invalidate.
func (r *Report) Empty() bool { return len(r.changes)+len(r.tokens) == 0 }

// Reset empties the Report for the next transaction, and frees its memory.
func (r *Report) Reset() { *r = Report{} }

// Defer postpones the transaction's acknowledgement until t, if that is later than NotBefore.
func (r *Report) Defer(t time.Time) {
	if t.After(r.notBefore) {
		r.notBefore = t
	}
}

// DeferUntil also postpones the acknowledgement until wait has returned. wait blocks, and needs no session.
func (r *Report) DeferUntil(wait func()) { r.waits = append(r.waits, wait) }

// Waits returns the functions that DeferUntil was given. The caller runs them before it tells the client of the commit.
func (r *Report) Waits() []func() { return r.waits }

// NotBefore returns the earliest time at which the client may be told of the commit. It is zero unless near copies of
// the changed rows may still be served.
func (r *Report) NotBefore() time.Time { return r.notBefore }

// View returns the view that the transaction holds the shard at. It is zero if the last statement has not told it.
func (r *Report) View() shard.View { return r.view }

// Count returns at least the number of keys that Keys would, without decoding them.
func (r *Report) Count(by Reporter) int {
	if c := r.changes[by.ID]; c != nil {
		return len(c.keys)
	}
	return 0
}

// Keys returns the reported keys of a keyspace, whose Reporter is by. If many is set, other rows of it may have changed
// too, and keys is empty. Rows that no key names are left out, since they are not cached.
func (r *Report) Keys(ks *keyspace.Keyspace, by Reporter) (keys [][]byte, many bool) {
	c := r.changes[by.ID]
	if c == nil || r.overflow {
		return nil, r.overflow
	}
	values := make([][]byte, len(ks.Fields))
	for reported := range c.keys {
		texts := strings.Split(reported, ",")
		if len(texts) != len(by.Columns) {
			return nil, true
		}
		for i, f := range ks.Fields {
			var err error
			if values[i], err = hex.DecodeString(texts[slices.Index(by.Columns, f.Name)]); err != nil {
				return nil, true
			}
		}
		if key, ok := ks.AppendKey(nil, values); ok {
			keys = append(keys, key)
		}
	}
	return keys, c.many
}
