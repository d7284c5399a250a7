package sentinel

import (
	"context"
	"slices"
	"sync"
	"time"

	"ringside/internal/wait"
)

const (
	// pollInterval is how often a Watch asks a Sentinel that it subscribes to, in case an event was lost.
	pollInterval = 3 * time.Second
	// retryInterval is the pause after a poll or a subscription has failed.
	retryInterval = time.Second
	// resubscribeAfter is how long a subscription may be silent. A firewall may have dropped it by then.
	resubscribeAfter = time.Minute
)

// Watch keeps the answers of a Group up to date. Each Sentinel has goroutines of its own, so that a silent one delays
// no news from the others. Safe for concurrent use.
type Watch struct {
	Group Group

	onNews  func()
	stop    context.CancelFunc
	running sync.WaitGroup

	mu      sync.Mutex
	answers []Answer // guarded by mu
}

// Watch starts to follow the Sentinels, until Close. It calls onNews, which must not block, when an answer changes.
func (g Group) Watch(ctx context.Context, onNews func()) *Watch {
	w := &Watch{Group: g, onNews: onNews, answers: make([]Answer, len(g.Addrs))}
	ctx, w.stop = context.WithCancel(ctx)
	for i, addr := range g.Addrs {
		w.answers[i].Sentinel = addr
		events := wait.NewTrigger()
		w.running.Go(func() {
			for ctx.Err() == nil {
				w.poll(ctx, i, events)
				_ = wait.Sleep(ctx, retryInterval)
			}
		})
		w.running.Go(func() {
			for ctx.Err() == nil {
				w.listen(ctx, addr, events)
				_ = wait.Sleep(ctx, retryInterval)
			}
		})
	}
	return w
}

// Answers returns the last answer of each Sentinel. Before the first one, it has neither Addr nor Err.
func (w *Watch) Answers() []Answer {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.answers)
}

// Close closes the connections, and waits for the goroutines.
func (w *Watch) Close() {
	w.stop()
	w.running.Wait()
}

// poll asks one Sentinel regularly and at each event, until it fails or ctx ends.
func (w *Watch) poll(ctx context.Context, i int, events <-chan struct{}) {
	c := w.Group.open(ctx, w.Group.Addrs[i])
	defer c.close()
	ticker := time.NewTicker(pollInterval)
	defer ticker.Stop()
	for {
		answer := c.ask(ctx, w.Group.Master)
		if ctx.Err() != nil {
			return
		}
		if w.record(i, answer); answer.Err != nil {
			return
		}
		select {
		case <-ctx.Done():
			return
		case <-events:
		case <-ticker.C:
		}
	}
}

func (w *Watch) record(i int, answer Answer) {
	w.mu.Lock()
	was := w.answers[i]
	w.answers[i] = answer
	w.mu.Unlock()
	if answer.Addr != was.Addr || answer.Epoch != was.Epoch {
		w.onNews()
	}
}

// listen signals each event of a failover on one Sentinel, and the end of the subscription. An event only prompts a
// poll, since it lacks the epoch. The leader of a failover publishes +switch-master only when all replicas follow,
// which may be minutes after +promoted-slave.
func (w *Watch) listen(ctx context.Context, addr string, events wait.Trigger) {
	c := w.Group.open(ctx, addr)
	defer c.close()
	subscription := c.Subscribe(ctx, "+switch-master", "+promoted-slave")
	defer subscription.Close()
	for err := error(nil); err == nil; {
		_, err = subscription.ReceiveTimeout(ctx, resubscribeAfter)
		events.Wake()
	}
}
