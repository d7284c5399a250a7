package evloop

// OnPanic makes the loop survive a panic of a Handler, a task or a timer. The loop closes the Handler's connection with
// ErrPanic, calls fn while the panic's stack still exists, and goes on with its turn. h is nil for a task, a timer or a
// listener. A panic of fn itself is not recovered. Call it before Run, once for each user of the loop.
func (l *Loop) OnPanic(fn func(h Handler, recovered any)) { l.onPanic = append(l.onPanic, fn) }

// call runs fn for a connection, or for none if c is nil.
func (l *Loop) call(c *Conn, fn func()) {
	if l.onPanic != nil {
		defer l.recoverFor(c)
	}
	fn()
}

func (l *Loop) recoverFor(c *Conn) {
	recovered := recover()
	if recovered == nil {
		return
	}
	var h Handler
	if c != nil {
		c.Close(ErrPanic)
		h = c.handler
	}
	for _, fn := range l.onPanic {
		fn(h, recovered)
	}
}
