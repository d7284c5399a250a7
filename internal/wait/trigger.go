package wait

// Trigger wakes the one goroutine that receives from it. Wake-ups that arrive while that is busy count as one.
type Trigger chan struct{}

// NewTrigger returns a Trigger with no wake-up pending.
func NewTrigger() Trigger { return make(Trigger, 1) }

// Wake wakes the receiver. Any goroutine may call it; it never blocks.
func (t Trigger) Wake() {
	select {
	case t <- struct{}{}:
	default: // a wake-up is pending
	}
}
