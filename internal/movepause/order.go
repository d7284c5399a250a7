package movepause

import (
	"time"

	"ringside/ring"
)

// Order is the whole state of one pause. It travels between sidecars as JSON.
type Order struct {
	ID     string `json:"id"`
	Serial int    `json:"serial"` // rises with each order of the pause
	Vnodes Vnodes `json:"vnodes"`
	// HoldRows makes a transaction wait before its first use of the vnodes, HoldNew before its first statement.
	HoldRows bool `json:"hold_rows,omitempty"`
	HoldNew  bool `json:"hold_new,omitempty"`
	// Quiesce makes a transaction wait before its first session. Report.Busy is then about all that have one.
	Quiesce bool `json:"quiesce,omitempty"`
	// Epoch ends the pause on a sidecar whose topology has reached it; 0: none does.
	Epoch uint64 `json:"epoch,omitempty"`
	// Lease ends the pause if no further order comes.
	Lease time.Duration `json:"lease"`
}

// Report answers an Order.
type Report struct {
	Busy     bool `json:"busy,omitempty"`     // a short transaction that has used the vnodes is open
	Blocking bool `json:"blocking,omitempty"` // a transaction that waits has a session, and perhaps locks
}

// Add merges another report into r.
func (r *Report) Add(other Report) {
	r.Busy = r.Busy || other.Busy
	r.Blocking = r.Blocking || other.Blocking
}

// Envelope carries an Order or a Report among the other questions and answers of the SQL ports. A released build takes
// such a question for one about a client that it does not have, and so reports nothing.
type Envelope struct {
	Order  *Order `json:"pause,omitempty"`
	Report Report `json:"paused,omitzero"`
}

// Vnodes is a bitmap.
type Vnodes []byte

func vnodesOf(list []uint16) Vnodes {
	set := make(Vnodes, ring.Vnodes/8)
	for _, vnode := range list {
		set[vnode/8] |= 1 << (vnode % 8)
	}
	return set
}

func (v Vnodes) has(vnode uint16) bool {
	return int(vnode/8) < len(v) && v[vnode/8]&(1<<(vnode%8)) != 0
}
