package pgpool

import "sync"

// closing counts the connections that are being closed. Unlike with a sync.WaitGroup, one may begin while another
// goroutine waits, because pgx closes a connection that failed its validation on a goroutine of its own:
//
//  1. Pool.Close cancels a connection that is being opened, and pgx returns the error.
//  2. Pool.Close waits, with the count at 0.
//  3. pgx's goroutine closes the connection, and the count rises.
type closing struct {
	mu    sync.Mutex
	count int
	idle  chan struct{} // closed when count is 0 again
}

func (c *closing) begin() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.count++; c.count == 1 {
		c.idle = make(chan struct{})
	}
}

func (c *closing) end() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.count--; c.count == 0 {
		close(c.idle)
	}
}

// wait returns when every close that began before it has ended.
func (c *closing) wait() {
	c.mu.Lock()
	idle := c.idle
	c.mu.Unlock()
	if idle != nil {
		<-idle
	}
}
