package pollrelay

import (
	"context"
	"time"

	"github.com/redis/go-redis/v9"
)

const (
	// announceWait is how long a poll waits for its ticket. A silent cache server must not make it late.
	announceWait = 100 * time.Millisecond
	// announceGap is the least time between two rounds of a poller, whose polls may come in bursts.
	announceGap = 150 * time.Millisecond
	// keyLife is how long the keys outlast their last poller.
	keyLife = time.Minute
)

// appendScript appends ticket ARGV[1] to the list. ARGV[2] is minus the list's size, and ARGV[3] its life in ms.
const appendScript = `local list = redis.call('GET', KEYS[1]) or ''
return redis.call('SET', KEYS[1], string.sub(list .. ARGV[1], ARGV[2]), 'PX', ARGV[3])`

// Round is one poll of a poller. The zero value stores nothing.
type Round struct {
	relay   *Relay
	seal    *seal
	ticket  ticket
	targets []target
}

// target is a board, with a client of its server.
type target struct {
	*board
	client *redis.Client
}

// Announce appends a ticket to the lists, if this sidecar is a poller. The caller asks the shard afterwards. The round
// leaves out a server that has not acknowledged the ticket by then, since a follower would date the answer too late.
func (c *Channel) Announce() Round {
	round := c.nextRound()
	if len(round.targets) == 0 {
		return Round{}
	}
	acknowledged := make([]chan error, len(round.targets))
	for i, to := range round.targets {
		acknowledged[i] = c.relay.send(to, func(ctx context.Context) error {
			args := []any{string(round.ticket), -listSize * ticketSize, keyLife.Milliseconds()}
			return to.client.Eval(ctx, appendScript, []string{to.listKey}, args...).Err()
		})
	}
	waiting, cancel := context.WithTimeout(context.Background(), announceWait)
	defer cancel()
	var inTime []target
	for i, to := range round.targets {
		if succeeds(waiting, acknowledged[i]) {
			inTime = append(inTime, to)
		}
	}
	round.targets = inTime
	return round
}

// succeeds waits for a command's outcome. One that has arrived counts although ctx has ended.
func succeeds(ctx context.Context, outcome <-chan error) bool {
	select {
	case err := <-outcome:
		return err == nil
	case <-ctx.Done():
		return len(outcome) > 0 && <-outcome == nil
	}
}

// nextRound leaves out the servers that still owe a reply, so that a silent one delays few polls.
func (c *Channel) nextRound() Round {
	r := c.relay
	r.lock()
	defer r.mu.Unlock()
	if r.layout.Role != Poller || c.seal == nil || time.Since(c.announcedAt) < announceGap {
		return Round{}
	}
	c.announcedAt = time.Now()
	round := Round{relay: r, seal: c.seal, ticket: newTicket()}
	for _, b := range c.boards {
		if client, err := r.client(b.server); err == nil && b.pending == 0 {
			round.targets = append(round.targets, target{b, client})
		}
	}
	return round
}

// Wanted reports whether Publish would store anything.
func (r Round) Wanted() bool { return len(r.targets) > 0 }

// Publish stores the answer, and does not wait for that.
func (r Round) Publish(answer []byte) {
	for _, to := range r.targets {
		r.relay.send(to, func(ctx context.Context) error {
			return to.client.Set(ctx, to.answerKey, r.seal.wrap(to.answerKey, r.ticket, answer), keyLife).Err()
		})
	}
}

// send runs a command in the background, and returns where its outcome will be.
func (r *Relay) send(to target, command func(context.Context) error) chan error {
	outcome := make(chan error, 1)
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.closed {
		outcome <- redis.ErrClosed
		return outcome
	}
	to.pending++
	r.sending.Go(func() {
		ctx, cancel := context.WithTimeout(context.Background(), storeTimeout)
		defer cancel()
		err := command(ctx)
		if err != nil {
			r.deps.Log.Debug("relaying a poll", "server", to.server.Name, "error", err)
		}
		r.mu.Lock()
		to.pending--
		r.mu.Unlock()
		outcome <- err
	})
	return outcome
}
