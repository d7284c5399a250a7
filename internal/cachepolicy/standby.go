package cachepolicy

import "time"

// StandbyFrom is the server time from which a missed statement runs on a standby. The primary must first be asked for
// its WAL position, and a quicker statement would cost it little more than that question.
const StandbyFrom = 100 * time.Microsecond
