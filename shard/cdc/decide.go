package cdc

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"ringside/internal/pgcatalog"
	"ringside/internal/pgpool"
)

// SlotName returns the name of a shard's replication slot. Slots are named by lower-case letters, digits and _ only; a shard whose name has others,
// or is too long, gets a check sum, so that two shards never share a slot.
func SlotName(shard string) string { return ClusterSlotName("", shard) }

// ClusterSlotName is SlotName for a cluster with an id: ringside_<shard>_<cluster>. Slots are named per server, and two
// clusters on one server may name their shards alike. With an empty cluster it equals SlotName.
func ClusterSlotName(cluster, shard string) string {
	const prefix, longest, longestCluster = "ringside_", 63, 16
	suffix := ""
	if cluster != "" {
		suffix = "_" + slotPart(cluster, longestCluster)
	}
	return prefix + slotPart(shard, longest-len(prefix)-len(suffix)) + suffix
}

// slotPart returns name as a slot's name may hold it, in at most room bytes; with a check sum if it had to be changed.
func slotPart(name string, room int) string {
	plain := strings.Map(func(r rune) rune {
		if r >= 'a' && r <= 'z' || r >= '0' && r <= '9' || r == '_' {
			return r
		}
		return '_'
	}, name)
	if plain == name && len(plain) <= room {
		return plain
	}
	sum := fmt.Sprintf("_%08x", crc32.ChecksumIEEE([]byte(name)))
	return plain[:min(len(plain), room-len(sum))] + sum
}

// slotInfo is a row of pg_replication_slots.
type slotInfo struct {
	plugin, database string
	temporary        bool
	active           bool
	process          int    // the walsender that reads it; 0: none
	invalidated      string // why it is lost, from PostgreSQL 17 on
	walStatus        string // reserved, extended, unreserved or lost
	retained         int64  // bytes of log that it keeps
	safe             int64  // bytes that may still be written before it can be lost; -1: no limit
}

// history is what tells whether the changes in a slot follow on those that were handed out before.
type history struct {
	slot     string // the slot that was followed; "": none ever was
	system   string // system identifier of the server
	timeline int64
}

// server is what the server says of itself.
type server struct {
	system   string
	timeline int64
	flushed  LSN // where its log ends
	database string
}

// plan is what to do about a shard's slot.
type plan uint8

const (
	follow  plan = iota // use the slot as it is
	create              // make the first slot: what was cached before has its TTL as the bound, as ever
	replace             // changes may have been missed: a new slot first, then a flush
	standBy             // somebody else follows
	refuse              // the name is taken by something that is not ours to touch
)

// decide says what to do. slot is nil when there is none. seen is the highest position that this process has acknowledged on this shard, 0 if
// none; why explains all but follow and create. Pure.
func decide(past history, now server, slot *slotInfo, seen LSN) (p plan, why string) {
	switch {
	case slot.unusable(now.database) != "":
		return refuse, slot.unusable(now.database)
	case slot != nil && slot.active:
		return standBy, "another sidecar follows"
	case past.slot != "" && past.system != now.system:
		return replace, "the database is on another server, whose log does not go on from the former one's"
	case past.slot != "" && past.timeline != now.timeline:
		return replace, fmt.Sprintf("the server is on timeline %d, after %d", now.timeline, past.timeline)
	case seen > now.flushed:
		return replace, fmt.Sprintf("the server's log ends at %s, before %s, which had been followed", now.flushed, seen)
	case slot == nil && past.slot == "":
		return create, ""
	case slot == nil:
		return replace, "the replication slot is gone"
	case slot.invalidated == "idle_timeout":
		return replace, "the replication slot was invalidated: it was not read for idle_replication_slot_timeout"
	case slot.invalidated != "" && slot.invalidated != "wal_removed":
		return replace, "the replication slot was invalidated: " + slot.invalidated
	case slot.walStatus == "lost":
		return replace, "the replication slot was invalidated: the server needed the space of its log (max_slot_wal_keep_size)"
	}
	return follow, ""
}

// outgrown reports whether the server has given a slot up to free its WAL. s may be nil.
func (s *slotInfo) outgrown() bool {
	return s != nil && s.walStatus == "lost" && (s.invalidated == "" || s.invalidated == "wal_removed")
}

// unusable says why a slot is not ours to touch; "" if it is, or if s is nil. Pure.
func (s *slotInfo) unusable(database string) string {
	switch {
	case s == nil:
		return ""
	case s.plugin != outputPlugin || s.temporary:
		return "it is not a permanent slot of the plugin " + outputPlugin
	case s.database != database:
		return fmt.Sprintf("it belongs to the database %q: two shards of one name on one server cannot both be followed",
			s.database)
	}
	return ""
}

func slotRefusal(slot, why string) error {
	return &settingError{
		what:   fmt.Sprintf("the replication slot %s cannot be used: %s", slot, why),
		advice: "drop that slot if it is not in use, or move the rows to a shard of another name",
	}
}

// hindrance returns the *settingError that keeps a shard from being followed, as far as a look shows one. Pure.
func hindrance(version int, slot string, s sight) error {
	switch {
	case version < oldestServer:
		return &settingError{
			what: fmt.Sprintf("the server is PostgreSQL %d, and following changes, adding shards and moving rows need 15",
				version/10000),
			advice: "upgrade the server", always: true,
		}
	case s.walLevel != "logical":
		return &settingError{
			what:   "wal_level of the server is " + s.walLevel,
			advice: "set wal_level = logical and max_slot_wal_keep_size, and restart the server", always: true,
		}
	case s.slot.unusable(s.database) != "":
		return slotRefusal(slot, s.slot.unusable(s.database))
	}
	return nil
}

// recurrence counts the errors with which the server ends the stream at one position.
type recurrence struct {
	at    LSN
	count int
}

// note counts an error after the position at, and reports whether it is taken to be for good, as when a value has no
// form in UTF-8. A broken connection and an operator's intervention (class 57) say nothing about the log.
func (r *recurrence) note(err error, at LSN) bool {
	const forGood = 3
	if c := code(err); c == "" || strings.HasPrefix(c, "57") {
		return false
	}
	if at != r.at {
		*r = recurrence{at: at}
	}
	r.count++
	return r.count >= forGood
}

// sort of an error while a shard was looked at or followed.
type sort uint8

const (
	passing sort = iota // try again soon
	taken               // somebody else follows, or is about to
	broken              // the slot cannot be read on from: replace it
	setting             // somebody has to change a setting or a privilege first
)

const (
	codeUndefinedObject   = "42704" // no such slot, no such publication
	codePrivilege         = "42501"
	codeInUse             = "55006" // the slot is active
	codePrerequisite      = "55000" // the slot was invalidated
	codeUndefinedFile     = "58P01" // a piece of the log is gone
	codeConfigLimit       = "53400" // all replication slots are in use
	codeTooMany           = "53300" // all senders, or connections, are in use
	codeAuthorization     = "28000" // no line in pg_hba.conf
	codePassword          = "28P01"
	codeDuplicate         = "42710" // somebody has just made the same slot or publication
	codeUnique            = "23505" // likewise, at the same moment
	codeLockNotAvailable  = "55P03"
	codeUndefinedTable    = "42P01"
	codeUndefinedSchema   = "3F000"
	codeUndefinedFunction = "42883"
	codeCanceled          = "57014"
)

func code(err error) string { return pgcatalog.SQLState(err) }

// judge sorts an error. following says that it came from the change stream, where a missing object means a missing publication or slot. advice says
// what somebody has to do, for setting only.
func judge(err error, following bool) (s sort, advice string) {
	if _, malformed := errors.AsType[*malformedError](err); malformed {
		return broken, ""
	}
	if set, ok := errors.AsType[*settingError](err); ok {
		return setting, set.advice
	}
	if pgpool.NeedsDirectDSN(err) {
		return setting, "the log cannot be read through a pooler: give the shard a direct_dsn"
	}
	switch code(err) {
	case codeInUse, codeDuplicate, codeUnique:
		return taken, ""
	case codeUndefinedObject, codePrerequisite, codeUndefinedFile:
		if following {
			return broken, ""
		}
	case codePrivilege:
		return setting, "give the role of the dsn what the error names: the right to replicate (alter role ... replication), " +
			"or ownership of the tables"
	case codeConfigLimit:
		return setting, "raise max_replication_slots, or drop an unused slot"
	case codeTooMany:
		return setting, "raise max_wal_senders or max_connections"
	case codeAuthorization, codePassword:
		return setting, "let the role of the dsn connect to the database in pg_hba.conf, and check its password"
	}
	return passing, ""
}

// settingError is a fault that only an operator can mend.
type settingError struct {
	what, advice string
	always       bool // the shard cannot be followed, by anybody
	degrades     bool // the shard counts as degraded, and not as Off, even if it was never followed
}

func (e *settingError) Error() string { return e.what }

// notReadyError says that the shard is not installed yet, or is another shard's database.
type notReadyError struct{ what string }

func (e *notReadyError) Error() string { return e.what }

func isTimeout(err error) bool {
	return errors.Is(err, context.DeadlineExceeded) || pgconn.Timeout(err)
}
