package sqlpool

import (
	"cmp"
	"slices"
	"time"
)

// Kind is what a client's work says of the sessions that it may come to need.
type Kind uint8

// The kinds of work.
const (
	OneShard   Kind = iota // the pools need not provide for a second session
	Autocommit             // takes any further sessions at once
	Block                  // a transaction block, which may take one with each statement
	kinds
)

// Borrower is a client as the pools know it. A loan lasts from its first request until it has released all sessions.
// While it has none it is a newcomer, and otherwise a holder. The zero value is ready for Begin, and must not be copied
// after that.
type Borrower[C Conn] struct {
	lender   *lender[C]
	kind     Kind
	began    time.Time // the loan
	sessions []*session[C]
	blocks   bool // another process has been seen to wait for a lock of this loan

	inAdvance bool          // see TakesInAdvance
	needsOnly string        // the shard of its first statement, while it takes sessions in advance
	aside     []*session[C] // those of sessions that the client has not used yet

	usual int // the larger of the spans before this loan; 0 if it is the first of its kind
	// spans is how many sessions the last two loans of each kind have had, the present one first. One loan would not
	// do: a transaction may begin with a short one on the home shard.
	spans [kinds][2]int
}

// Begin starts a loan. A session that the client has passed on without Release does not count as the client's any more.
func (b *Borrower[C]) Begin(p *Pools[C], user string, kind Kind) {
	b.ReleaseUnused()
	for len(b.sessions) > 0 {
		b.sessions[0].endLoan()
	}
	if b.lender == nil {
		b.lender = p.lender(user)
	}
	b.kind, b.began, b.blocks = kind, p.deps.Loop.Now(), false
	last := b.spans[kind]
	b.spans[kind] = [2]int{1, last[0]}
	b.usual, b.inAdvance, b.needsOnly = max(last[0], last[1]), false, ""
	b.lender.caution.begin(kind)
}

// Extend precedes a holder's request. ordered says that the client takes its sessions in the order in which all do.
func (b *Borrower[C]) Extend(ordered bool) {
	if b.kind == OneShard {
		return
	}
	b.needsOnly = ""
	span := &b.spans[b.kind][0]
	*span = max(*span, len(b.sessions)-len(b.aside)+1)
	b.lender.lastSpan[b.kind] = max(b.lender.lastSpan[b.kind], *span)
	if b.kind == Block || !ordered {
		b.lender.caution.raise(b.lender.now())
	}
}

// TryAcquire is Pools.TryAcquire for the loan. It leaves the sessions that are reserved for others.
func (b *Borrower[C]) TryAcquire(shard string, prefer C, fits func(C) bool) (c C, ok bool) {
	p := b.lender.pools
	u := p.find(shard, b.lender.user)
	if s := b.takeAside(u); s != nil {
		return s.conn, true
	}
	if u == nil || u.queue.Len() > 0 || !b.lender.admits(b, u) {
		return c, false
	}
	s := u.take(u.best(p.sessions[prefer], fits))
	if s == nil {
		return c, false
	}
	b.hold(s)
	return s.conn, true
}

// Acquire is Pools.Acquire for the loan. The error may also be a *DeadlockError.
func (b *Borrower[C]) Acquire(shard string, done func(C, error)) (cancel func()) {
	return b.lender.pools.shard(shard).user(b.lender.user).wait(b, done)
}

// expected is how many sessions the loan will probably use.
func (b *Borrower[C]) expected() int { return cmp.Or(b.usual, b.lender.lastSpan[b.kind]) }

func (b *Borrower[C]) isHolder() bool { return len(b.sessions) > 0 }

func (b *Borrower[C]) holdsIn(u *userPool[C]) bool {
	return slices.ContainsFunc(b.sessions, func(s *session[C]) bool { return s.user == u })
}

// precedes reports whether b is served before other, if both may be.
func (b *Borrower[C]) precedes(other *Borrower[C]) bool {
	switch {
	case b.blocks != other.blocks:
		return b.blocks
	case b.isHolder() != other.isHolder():
		return b.isHolder()
	}
	return b.began.Before(other.began)
}

func (b *Borrower[C]) hold(s *session[C]) {
	if b.isHolder() {
		s.user.holderBegan = b.began
	}
	s.borrower = b
	b.sessions = append(b.sessions, s)
}

// endLoan takes s from its borrower, if it has one.
func (s *session[C]) endLoan() {
	b := s.borrower
	if b == nil {
		return
	}
	s.borrower = nil
	same := func(held *session[C]) bool { return held == s }
	b.sessions, b.aside = slices.DeleteFunc(b.sessions, same), slices.DeleteFunc(b.aside, same)
}

// Release is Pools.Release for a session that the client has used. It releases the unused ones too.
func (b *Borrower[C]) Release(c C) {
	b.ReleaseUnused()
	b.lender.pools.Release(c)
	if !b.isHolder() {
		b.lender.lastSpan[b.kind] = b.spans[b.kind][0]
		b.lender.caution.end(b.lender.now())
	}
}
