package syntax

// Error is the reason for refusing a statement, as a client is told it.
type Error struct {
	Code    string // a SQLSTATE
	Message string
	Hint    string // the cure; may be empty
}

func (e *Error) Error() string { return e.Message + " (SQLSTATE " + e.Code + ")" }
