package failpoint

// BeforeMove is the point before a step of a move, by the step's name.
func BeforeMove(step string) Point { return Point("move: " + step) }
