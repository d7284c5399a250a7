package origin

import (
	"context"
	"encoding/json"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/internal/pgcatalog"
	"ringside/internal/pgpool"
	"ringside/internal/pollrelay"
)

const (
	// leastRelaySpan is the shortest poller.span with a relay. A relayed answer gets as old as the time between two
	// polls and two probes of a cache server, so a shorter one would expire before the next has arrived.
	leastRelaySpan = time.Second
	// secretLife is how long the secret is used before a poll reads it again.
	secretLife = 10 * time.Second
)

// relay is one pool's end of package pollrelay. It belongs to the pool's poller.
//
// Only answers that call for no action are relayed, and a follower takes only those of the incarnation that its own
// last poll has found flushed. So each sidecar sees a restart, a failover or a restore by itself, and in order.
type relay struct {
	pool    *pool
	channel *pollrelay.Channel // nil for a replica

	secretAt time.Time      // when the secret was last asked for
	own      continuity     // by this sidecar's last poll
	applied  time.Time      // the date of the last answer that was applied, whoever has got it
	seen     time.Time      // the date of the last relayed answer
	usable   bool           // that answer continues own
	signals  pgpool.Signals // of that answer
}

// continuity is what must be the same in two answers for one to stand in for the other.
type continuity struct {
	Timeline    int64  `json:"timeline"`
	Incarnation string `json:"incarnation"`
}

// continuityOf returns the zero value for an answer that must not be relayed.
func (r *relay) continuityOf(a pollAnswer) (c continuity) {
	flushed := a.Flushed != nil && *a.Flushed
	lacksProbe := a.Probe == "" && r.pool.prober() != nil
	if !flushed || lacksProbe || json.Unmarshal(a.Failover, &c) != nil {
		return continuity{}
	}
	return c
}

func newRelay(p *pool) *relay {
	r := &relay{pool: p}
	if p.standby == nil {
		// A poller that still has the shard's former DSN speaks of another database.
		route, _ := splitDSN(p.conf.DSN)
		r.channel = pollrelay.Of(p.cfg.Layout).Join(p.name + " " + route)
	}
	return r
}

func (r *relay) close() {
	if r.channel != nil {
		r.channel.Close()
	}
}

// news is woken when a relayed answer has arrived.
func (r *relay) news() <-chan struct{} {
	if r.channel == nil {
		return nil
	}
	return r.channel.News()
}

func (r *relay) role(span time.Duration) pollrelay.Role {
	if r.channel == nil || span < leastRelaySpan {
		return pollrelay.Solo
	}
	return r.channel.Role()
}

// announce precedes each poll.
func (r *relay) announce(span time.Duration) pollrelay.Round {
	if r.role(span) != pollrelay.Poller {
		return pollrelay.Round{}
	}
	return r.channel.Announce()
}

// publish follows each poll that was answered.
func (r *relay) publish(round pollrelay.Round, a pollAnswer, asked time.Time) {
	own := r.continuityOf(a)
	r.usable = r.usable && own == r.own
	r.own, r.applied = own, asked
	if r.own == (continuity{}) || !round.Wanted() {
		return
	}
	data, _ := json.Marshal(a) // strings and numbers always encode
	round.Publish(data)
}

// renewSecret reads the secret under which answers are sealed, if that is due. A follower polls only while it has no
// fresh answer, so it learns a new secret when the pollers have.
func (r *relay) renewSecret(ctx context.Context, conn *pgx.Conn, span time.Duration) {
	if r.own == (continuity{}) || time.Since(r.secretAt) < secretLife || r.role(span) == pollrelay.Solo {
		return
	}
	r.secretAt = time.Now()
	var secret []byte
	err := conn.QueryRow(ctx, pgcatalog.SecretSQL).Scan(&secret)
	if err == nil {
		err = r.channel.SetSecret(secret)
	}
	if err != nil && ctx.Err() == nil {
		r.pool.log.Debug("reading the secret of relayed polls", "shard", r.pool.name, "error", err)
	}
}

// next looks at the latest relayed answer, and returns it if it is to be applied.
func (r *relay) next() (a pollAnswer, asked time.Time, isNew bool) {
	latest := r.channel.Latest()
	if !latest.Asked.After(r.seen) {
		return a, asked, false
	}
	err := json.Unmarshal(latest.Data, &a)
	r.seen, r.signals = latest.Asked, a.Signals
	r.usable = err == nil && r.own != (continuity{}) && r.continuityOf(a) == r.own
	if !r.usable || !latest.Asked.After(r.applied) {
		return a, asked, false
	}
	r.applied = latest.Asked
	return a, latest.Asked, true
}

// isLate reports whether a follower lacks nothing but the pollers' next answer. Any other needs a poll to follow them.
func (r *relay) isLate(span time.Duration) bool {
	return r.usable && r.role(span) == pollrelay.Follower
}

// freshUntil returns when a follower must poll, unless another answer arrives. That leaves the poll a tenth of the
// span, before the confirmation expires.
func (r *relay) freshUntil(span time.Duration) time.Time {
	if !r.usable {
		return time.Time{}
	}
	return r.seen.Add(span - span/10)
}
