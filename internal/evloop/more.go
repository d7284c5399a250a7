package evloop

// Output that waits for more.
//
// Every piece of output that leaves by itself costs a system call, a packet and a wake-up of the peer, together several times what making it took. A
// Handler that answers several requests which came together, and knows that the rest of the answers is on its way, says so with MoreFollows.

// mostWaiting is the most output, in bytes, that waits for more: as much as leaves in one packet over the loopback interface.
const mostWaiting = 32 << 10

// waitingOutput is a connection whose output has waited since then, unless it has been sent meanwhile.
type waitingOutput struct {
	conn  *Conn
	since int64
}

// MoreFollows says that more output is about to follow what was written. Until it does, or Config.MoreWait is over, what is unsent need not leave.
// The next Write takes it back: of several in one turn the last one decides.
func (c *Conn) MoreFollows() { c.more = true }

// Batch is for a connection that carries the requests of many others: from now on its output leaves when the loop has nothing more to read, or after
// Config.BatchWait. The loop never sleeps on it, so a lone request is late by one look at the poller. It takes the place of MoreFollows.
func (c *Conn) Batch() { c.batches = true }

// awaitsMore decides at the end of a turn whether the output waits for more.
func (c *Conn) awaitsMore() bool {
	l := c.loop
	switch {
	case c.draining || c.above || c.output.total > mostWaiting:
		return false
	case c.batches:
		return c.awaitsLull()
	case !c.more || l.cfg.MoreWait <= 0:
		return false
	}
	if c.waitsSince == 0 {
		c.waitsSince = l.now
		l.awaiting = append(l.awaiting, waitingOutput{c, l.now})
		return true
	}
	return l.now-c.waitsSince < int64(l.cfg.MoreWait)
}

// awaitsLull is awaitsMore after Batch. Nothing waits while other goroutines are given the processor: that may be for long.
func (c *Conn) awaitsLull() bool {
	l := c.loop
	if c.waitsSince == 0 {
		c.waitsSince = l.now
	}
	if !l.busy || l.yieldDue(l.now) || l.now-c.waitsSince >= int64(l.cfg.BatchWait) {
		return false
	}
	c.markDirty()
	return true
}

// sendAwaiting has output sent whose time for waiting is over.
func (l *Loop) sendAwaiting() {
	n := 0
	for _, w := range l.awaiting {
		if w.conn.waitsSince == w.since {
			if l.now-w.since < int64(l.cfg.MoreWait) {
				break
			}
			w.conn.markDirty()
		}
		n++
	}
	if n > 0 {
		left := copy(l.awaiting, l.awaiting[n:])
		clear(l.awaiting[left:])
		l.awaiting = l.awaiting[:left]
	}
}

// sendNow offers output that has only waited for more to the kernel: it would have had it long ago.
func (c *Conn) sendNow() {
	if c.waitsSince == 0 {
		return
	}
	c.waitsSince = 0
	if n, errno := c.output.write(c.loop, c.fd); errno == 0 {
		c.output.advance(c.loop, n)
		c.loop.held.out -= n
	}
}
