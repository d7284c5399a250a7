package pgwire

import "time"

// recorder collects what is known of the statement that a worker has in hand.
type recorder struct {
	hit, missed bool
	rows        int
	saved       time.Duration
	bypass      string
}

// Hit says that the cache has answered the statement with so many rows. saved is how long the database took when it
// last ran the statement, or 0 if that is not known.
func (r *recorder) Hit(rows int, saved time.Duration) { r.hit, r.rows, r.saved = true, rows, saved }

// Miss says that the statement was looked up in the cache, and not found.
func (r *recorder) Miss() { r.missed = true }

// Bypass says why the statement is not looked up in the cache. reason must hold no literal of the statement.
func (r *recorder) Bypass(reason string) { r.bypass = reason }
