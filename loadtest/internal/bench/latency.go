package bench

import (
	"bytes"
	"errors"
	"io"
	"sync/atomic"
	"time"

	"ringside/internal/local/relay"
)

// chunksInFlight is how many writes of a sender a Latency holds back before the sender has to wait.
const chunksInFlight = 1024

// Latency lengthens the round trips to servers. It is safe for concurrent use.
type Latency struct {
	RoundTrip time.Duration

	chunks, held atomic.Int64 // held is the sum of their delays
}

// Mean returns the delay that has been added on average. Timers fire late, so it is above RoundTrip.
func (l *Latency) Mean() time.Duration { return time.Duration(l.held.Load() / max(1, l.chunks.Load())) }

// Delayed returns an address that leads to a server with that latency, until r is closed. Requests bear all of the
// delay, since Go's timers cannot keep half a millisecond.
func (r *Runner) Delayed(addr string, l *Latency) (string, error) {
	path, err := relay.Listen(addr, func() (toServer, toClient relay.Copier) { return l.copy, nil })
	if err != nil {
		return "", err
	}
	r.Defer(func() error {
		path.Close()
		return nil
	})
	return path.Addr(), nil
}

// copy reads on while it holds a chunk back, as a network does. With Relay.Delay, the chunks of a pipeline would each
// wait for the delay of the one before.
func (l *Latency) copy(dst io.Writer, src io.Reader) error {
	type chunk struct {
		data []byte
		sent time.Time
	}
	queue := make(chan chunk, chunksInFlight)
	var readErr, writeErr error
	go func() {
		defer close(queue)
		readErr = relay.Observe(func(data []byte) error {
			queue <- chunk{bytes.Clone(data), time.Now()}
			return nil
		})(io.Discard, src)
	}()
	for c := range queue {
		if writeErr != nil {
			continue // the reader must not block
		}
		time.Sleep(l.RoundTrip - time.Since(c.sent))
		l.held.Add(int64(time.Since(c.sent)))
		l.chunks.Add(1)
		_, writeErr = dst.Write(c.data)
	}
	return errors.Join(readErr, writeErr)
}
