package reconcile

// Trigger wakes a CacheReconciler. It is separate so that the sources of news can be built before the reconciler.
type Trigger chan struct{}

// NewTrigger returns a Trigger for one reconciler.
func NewTrigger() Trigger { return make(Trigger, 1) }

// Wake starts a pass now. Any goroutine may call it; it never blocks.
func (t Trigger) Wake() {
	select {
	case t <- struct{}{}:
	default: // a wake-up is pending
	}
}
