package sqlpool

import (
	"context"
	"errors"
	"time"

	"ringside/internal/wait"
)

const (
	// pingAfter is the silence from which a shard is pinged, and silentAfter that at which its sessions are given up.
	pingAfter   = 1500 * time.Millisecond
	silentAfter = 6500 * time.Millisecond
)

// ErrSilent is what Conn.Abort is given for the sessions of a silent shard.
var ErrSilent = errors.New("it has not answered for " + silentAfter.String())

// liveness measures how long a shard has answered neither a probe nor a ping.
type liveness struct {
	silence wait.Silence
	tick    time.Time // of the last call of advance
	probe   time.Time // the last one by then
	pinging bool
	pinged  time.Time // when the last ping began
}

// advance returns the silence up to now, given the time of the last probe. The pool calls it every calmTick, so the
// rest of a longer gap is a pause of this process.
func (l *liveness) advance(now, probe time.Time) time.Duration {
	if probe.Equal(l.probe) {
		late := max(0, now.Sub(l.tick)-calmTick)
		l.silence.Unanswered(wait.Probe{Due: l.tick, Began: l.tick, Ended: now, Timeout: 2 * calmTick, Stalled: late})
	} else {
		l.silence.Reset(now)
	}
	l.tick, l.probe = now, probe
	return l.silence.Duration()
}

// watchLiveness gives up the sessions of a silent shard, so that their transactions release their locks on the others.
func (p *shardPool[C]) watchLiveness(now time.Time) {
	if p.source == nil || p.live == 0 {
		p.liveness.silence.Reset(now)
		return
	}
	silence := p.liveness.advance(now, p.source.LastProbe())
	if silence >= silentAfter {
		p.pools.deps.Log.Warn("ending the sessions of SQL clients", "shard", p.name, "reason", ErrSilent)
	}
	for _, u := range p.users {
		for _, s := range u.sessions {
			switch {
			case s.state == closing:
			case silence >= silentAfter:
				u.markClosing(s)
				s.conn.Abort(ErrSilent)
			case silence >= pingAfter:
				p.ping(s, now)
			}
		}
	}
}

// ping asks the server of s for a sign of life, unless it is being asked or has just been.
func (p *shardPool[C]) ping(s *session[C], now time.Time) {
	l, pools := &p.liveness, p.pools
	if l.pinging || now.Sub(l.pinged) < calmTick || pools.closed {
		return
	}
	l.pinging, l.pinged = true, now
	pools.goroutines.Go(func() {
		ctx, cancel := context.WithTimeout(pools.ctx, silentAfter-pingAfter)
		defer cancel()
		err := s.server.Ping(ctx)
		pools.deps.Loop.Submit(func() {
			if l.pinging = false; err == nil {
				l.silence.Reset(p.now())
			}
		})
	})
}
