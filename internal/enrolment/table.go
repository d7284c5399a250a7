package enrolment

import "time"

// State says whether results that read a table are cached.
type State string

// The states of a Table. Readers use its tokens only in On, and it has its triggers in all but Paused.
const (
	On      State = "on"
	Leaving State = "leaving" // the second step deletes the record
	Pausing State = "pausing" // the second step makes it Paused
	Paused  State = "paused"  // its writes cost more than its hits saved
)

// Table is the record of a table that `ringside table cache` has enrolled.
//
// Sidecars hear of a topology at different times, and writers must do their part for as long as any reader relies on
// it. So a change takes two epochs: the first stops readers or adds to the writers' work, and Settle does the rest.
type Table struct {
	Name  string `json:"name"` // schema.table, unquoted
	State State  `json:"state"`

	Near       time.Duration `json:"near,omitempty"`        // the lease that is wanted; 0: it is not near
	NearReads  time.Duration `json:"near_reads,omitempty"`  // the lease that readers use; never above NearWrites
	NearWrites time.Duration `json:"near_writes,omitempty"` // how long writers wait

	Pauses      int   `json:"pauses,omitempty"`       // how many it has had since it was enrolled
	PausedUntil int64 `json:"paused_until,omitempty"` // in Unix seconds; of Pausing and Paused

	// Keyed has the tokens that readers may use, as far as they find the triggers to report those.
	Keyed Keying `json:"keyed,omitzero"`
	// Reported has the tokens that the triggers must report. It includes Keyed.
	Reported Keying `json:"reported,omitzero"`
}

// HasTrigger reports whether the shards must report the table's changes.
func (t Table) HasTrigger() bool { return t.State != Paused }

// Settled reports whether the record's last change is complete.
func (t Table) Settled() bool {
	settled := t
	settled.Settle()
	return t.State != Leaving && t == settled
}

// Settle takes the second step of a change. No sidecar may act by a topology from before the first any more.
func (t *Table) Settle() {
	t.NearReads, t.NearWrites = t.Near, t.Near
	t.Reported = t.Keyed.Sorted()
	if t.State == Pausing {
		t.State = Paused
	}
}

// SetNear takes the first step to a near lease, which may be 0. The tokens of values have no near copies.
func (t *Table) SetNear(lease time.Duration) {
	t.Near, t.NearReads, t.NearWrites = lease, min(t.NearReads, lease), max(t.NearWrites, lease)
	if lease > 0 {
		t.SetKeying(Keying{})
	}
}

// SetKeying takes the first step to other keyed columns.
func (t *Table) SetKeying(k Keying) {
	t.Keyed = k
	t.Reported = t.Reported.Union(k)
}
