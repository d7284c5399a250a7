package mover

import (
	"cmp"
	"strings"
	"time"

	"ringside/shard/catalog"
)

// goesFirst ends the reason of a part that only waits for another.
const goesFirst = " goes first"

// Stall says that every part under way is held up.
type Stall struct {
	Move  int64
	Table string    // instead of Move: the table whose change waits for a standby
	Why   string    // what holds up one of its parts
	Since time.Time // when a row was last copied or deleted, or a part last began or ended
}

// Stall returns what holds up the moves that this sidecar drives. It reports false while a part goes on, and on the
// sidecars that do not drive. It does no I/O.
func (m *Mover) Stall() (Stall, bool) {
	if s := cmp.Or(m.stall.Load(), m.tableStall.Load()); s != nil {
		return *s, true
	}
	return Stall{}, false
}

// stallWatch tells from the open parts, as the driver reads them again and again, whether they get on.
type stallWatch struct {
	last  workDone
	since time.Time
}

// workDone changes whenever a move gets on. Changes that are applied do not count, since they may never end.
type workDone struct {
	open, running int
	rows          int64
}

// observe returns the stall that the open parts show, or nil.
func (w *stallWatch) observe(parts []catalog.Part, now time.Time) *Stall {
	done, unhindered := workDone{open: len(parts)}, false
	var stall *Stall
	for _, p := range parts {
		done.rows += p.Copied + p.Deleted
		if p.State == catalog.PartRunning {
			done.running++
			unhindered = unhindered || p.Why == ""
		}
		if stall == nil && p.Why != "" && !strings.HasSuffix(p.Why, goesFirst) {
			stall = &Stall{Move: p.Move, Why: p.Why}
		}
	}
	if done != w.last {
		w.last, w.since = done, now
	}
	if stall == nil || unhindered {
		return nil
	}
	stall.Since = w.since
	return stall
}
