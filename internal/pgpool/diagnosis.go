package pgpool

import "time"

// Diagnosis names the reason why requests wait for a server's sessions, which tells an operator what to do.
type Diagnosis string

const (
	// Fine means that no request waits, and none was shed recently.
	Fine Diagnosis = "fine"
	// Protecting means that the server is as busy as its sessions allow, and the queue keeps further load from it.
	Protecting Diagnosis = "protecting"
	// BudgetTooSmall means that most sessions in use are not executing anything, so the server could do more.
	BudgetTooSmall Diagnosis = "budget too small"
	// LongTransaction means that a transaction has been open for long, and blocks others or occupies a session.
	LongTransaction Diagnosis = "long transaction"
	// HotKey means that most sessions in use wait for each other's short locks, as when many write the same row.
	HotKey Diagnosis = "hot key"
	// Down means that the server cannot be reached.
	Down Diagnosis = "down"
)

const (
	// longTransaction is the age from which a transaction counts as long.
	longTransaction = 5 * time.Second
	// recent is how long a shed request or a sample of the activity stays relevant.
	recent = 10 * time.Second
)

// Symptoms are the input of Diagnose.
type Symptoms struct {
	Down     bool
	InUse    int
	Waiting  int // in the pool's queue, and in the queues that feed it
	LastShed time.Time
	Activity Activity
}

// Diagnose explains the symptoms.
func Diagnose(s Symptoms, now time.Time) Diagnosis {
	a := s.Activity
	known := !a.At.IsZero() && now.Sub(a.At) < recent
	busy := a.Working + a.Locked + a.Idle
	switch {
	case s.Down:
		return Down
	case !congested(s.Waiting, s.LastShed, now):
		return Fine
	case !known:
		return Protecting
	case a.Oldest >= longTransaction && a.Locked+a.Idle > 0:
		return LongTransaction
	case a.Locked > 0 && 2*a.Locked >= busy:
		return HotKey
	case 2*a.Working < max(s.InUse, busy):
		return BudgetTooSmall
	}
	return Protecting
}

func congested(waiting int, lastShed, now time.Time) bool {
	return waiting != 0 || !lastShed.IsZero() && now.Sub(lastShed) < recent
}
