package payload

import (
	"strings"
	"time"
)

// TableCache says how the results that read a table are cached.
type TableCache struct {
	State       string    `json:"state"`
	NearMS      float64   `json:"near_ms,omitempty"` // the lease that is wanted
	PausedUntil time.Time `json:"paused_until,omitzero"`
	// KeyedBy has the keyed columns, joined by commas.
	KeyedBy string `json:"keyed_by,omitempty"`
	// KeyedOnly says that a read is cached only if one of those columns narrows it.
	KeyedOnly bool `json:"keyed_only,omitempty"`
	// Waiting says what its last change still waits for; empty: the change is complete, or has a Problem.
	Waiting string `json:"waiting,omitempty"`
	// Problem says why its results are not cached until an operator acts, with the cure.
	Problem string `json:"problem,omitempty"`
}

// Keying describes the keyed columns, as in "keyed by a, b". It is empty if there are none.
func (c TableCache) Keying() string {
	if c.KeyedBy == "" {
		return ""
	}
	text := "keyed by " + strings.ReplaceAll(c.KeyedBy, ",", ", ")
	if c.KeyedOnly {
		text += "; other reads are not cached"
	}
	return text
}

// CacheRequest names tables whose results are to be cached, or no longer. All of them are changed, or none.
type CacheRequest struct {
	Tables []string `json:"tables,omitempty"` // each as name or schema.name
	All    bool     `json:"all,omitempty"`    // in place of Tables
	Near   string   `json:"near,omitempty"`   // a lease, such as 5ms; empty: they are not near
	Follow bool     `json:"follow,omitempty"` // with All: also cache the tables that are created or renamed later
	DryRun bool     `json:"dry_run,omitempty"`
}
