package movepause

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"time"

	"ringside/internal/wait"
)

const (
	// stallAfter is how long the mover waits before it suspects that waiting transactions block the open ones.
	stallAfter = 100 * time.Millisecond
	// drainLimit bounds the mover's wait for transactions. It exceeds Short, since a stall lets further ones in.
	drainLimit = 2 * Short
	// answerLimit bounds the mover's wait for one answer of the sidecars.
	answerLimit = time.Second
	// leaseMargin is the time that a pause allows for the mover's lock and for the new map, beside the block of writes.
	leaseMargin = 4 * time.Second
	// The interval between two orders doubles from the first of these to the second.
	firstPoll = 5 * time.Millisecond
	lastPoll  = 40 * time.Millisecond
)

// Ask puts a question to the SQL ports of all sidecars, and returns the answers that come before ctx ends.
type Ask func(ctx context.Context, question []byte) [][]byte

type askKey struct{}

// WithSidecars returns the context for a mover whose cut-overs pause transactions. Under any other, a Pause does
// nothing. The context keeps this protocol out of the mover's public interface.
func WithSidecars(ctx context.Context, ask Ask) context.Context {
	return context.WithValue(ctx, askKey{}, ask)
}

// Pause is the mover's side, for one part and one goroutine. The zero value is ready, and can be used again after End.
type Pause struct {
	ask   Ask // nil: no pause is in force
	order Order
	began time.Time
}

// Begin returns when no short transaction uses the vnodes, or after about drainLimit. block is the longest block of
// writes that may follow. Without vnodes it concerns only the transactions of Rows.AddAll. During a pause Begin does
// nothing.
func (p *Pause) Begin(ctx context.Context, vnodes []uint16, block time.Duration) {
	ask, _ := ctx.Value(askKey{}).(Ask)
	if ask == nil || p.ask != nil {
		return
	}
	p.ask, p.began = ask, time.Now()
	p.order = Order{ID: rand.Text(), Vnodes: vnodesOf(vnodes), HoldRows: true, Lease: block + leaseMargin}
	p.drain(ctx)
	if p.order.HoldNew {
		p.order.HoldRows, p.order.HoldNew = true, false
		p.send(ctx)
	}
}

func (p *Pause) drain(ctx context.Context) {
	o, poll := &p.order, time.Duration(0)
	for time.Since(p.began) < drainLimit && ctx.Err() == nil {
		switch report := p.send(ctx); {
		case !report.Busy && !o.HoldRows: // a transaction may have come to the rows since its sidecar's report
			o.HoldRows = true
		case !report.Busy && o.HoldNew:
			o.HoldNew = false
		case !report.Busy:
			return
		case report.Blocking && o.HoldRows && time.Since(p.began) >= stallAfter:
			o.HoldRows, o.HoldNew = false, true
		default:
			poll = wait.Backoff(poll, firstPoll, lastPoll)
			_ = wait.Sleep(ctx, poll) // the loop ends with ctx
		}
	}
}

// End lets the transactions of each sidecar go on, once it has the topology of an epoch. It works after ctx has ended,
// and returns the length of the pause, or 0 if there is none.
func (p *Pause) End(ctx context.Context, epoch uint64) time.Duration {
	if p.ask == nil {
		return 0
	}
	p.order.Epoch = epoch
	p.send(context.WithoutCancel(ctx))
	p.ask = nil
	return time.Since(p.began)
}

// send takes a sidecar that does not answer for one without transactions.
func (p *Pause) send(ctx context.Context) (all Report) {
	ctx, cancel := context.WithTimeout(ctx, answerLimit)
	defer cancel()
	p.order.Serial++
	order := p.order
	if order.HoldNew { // a mover that dies must not hold all traffic up for long
		order.Lease = drainLimit
	}
	question, _ := json.Marshal(Envelope{Order: &order}) // its fields always encode
	for _, encoded := range p.ask(ctx, question) {
		var answer Envelope
		if json.Unmarshal(encoded, &answer) == nil {
			all.Add(answer.Report)
		}
	}
	return all
}
