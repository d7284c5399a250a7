package failover

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/shard/origin"
	"ringside/sidecar/topology"
)

const (
	// markLifetime is how long a sidecar relies on a mark. It is well below the age at which addMarkSQL deletes one.
	markLifetime = 10 * time.Minute
	// markBackoff times the duration of a failed attempt passes before the next, so few draws wait for a silent shard.
	markBackoff = 8
)

const (
	// hasMarksSQL is false on a shard with an older schema, and for a role that lacks the right $1.
	hasMarksSQL = `select coalesce(pg_catalog.has_table_privilege(pg_catalog.to_regclass('ringside.id_mark'), $1), false)`

	// addMarkSQL keeps several marks instead of the highest, since the sequence may have been set back on purpose.
	addMarkSQL = `with expired as (
	delete from ringside.id_mark where ctid = any (array(select ctid from ringside.id_mark
		where sequence = $1 and at < now() - interval '1 hour' limit 1000 for update skip locked)))
insert into ringside.id_mark (sequence, value) values ($1, $2) on conflict do nothing`
)

var errNoMark = errors.New("no other shard has recorded how far the sequence has come")

// marks records high-water marks of the home shard's sequences on the other shards. An id is handed out only if it is
// at most half the margin beyond a mark, so a raise passes it even though no committed row has it. It is safe for
// concurrent use.
type marks struct {
	fleet      *origin.Fleet
	topologies *topology.Holder
	log        *slog.Logger

	mu   sync.Mutex
	last map[uint32]mark // by the sequence's OID
}

// mark is this sidecar's last attempt to record the position of one sequence.
type mark struct {
	span               // last is the value that was recorded
	server      string // origin.SequenceInfo.Server
	incarnation string // of the home shard by the polls; each gets a mark, which shows if it is undone by a restore
	failed      bool
	expires     time.Time
}

// suffices reports whether id may be handed out without another attempt.
func (m mark) suffices(id int64, now time.Time) bool {
	return now.Before(m.expires) && (m.failed || m.covers(id))
}

// draw returns the values of next once they have a mark. It draws again if the mark may have come too late:
//
//  1. next draws from the home shard, which then fails over and forgets that.
//  2. Another sidecar reads the marks, and raises the sequence.
//  3. This one writes its mark.
func (k *marks) draw(ctx context.Context, home string, oid uint32, next func() ([]int64, error)) ([]int64, error) {
	if len(k.topologies.Current().Shards) < 2 {
		return next()
	}
	m := k.lookup(home, oid)
	if m.server == "" {
		info, err := k.fleet.DescribeSequence(ctx, home, oid)
		if err != nil {
			return nil, err
		}
		m.server = info.Server
	}
	for {
		values, err := next()
		if err != nil || len(values) == 0 || m.suffices(values[len(values)-1], time.Now()) {
			return values, err
		}
		renewed, err := k.renew(ctx, home, oid, values[len(values)-1])
		if err != nil {
			return nil, err
		}
		if renewed.server == m.server {
			return values, nil
		}
		m = mark{server: renewed.server}
	}
}

// lookup returns the zero mark if there is none for the home shard's present incarnation.
func (k *marks) lookup(home string, oid uint32) mark {
	incarnation := k.fleet.FailoverState(home).Incarnation
	k.mu.Lock()
	defer k.mu.Unlock()
	if m := k.last[oid]; m.incarnation == incarnation {
		return m
	}
	return mark{}
}

// renew records id, and returns the mark with the server that is the home shard afterwards. It fails only with the
// home shard: inserts into the home shard must go on while the others are down (promise P11).
func (k *marks) renew(ctx context.Context, home string, oid uint32, id int64) (mark, error) {
	m := mark{incarnation: k.fleet.FailoverState(home).Incarnation}
	info, err := k.fleet.DescribeSequence(ctx, home, oid)
	if err != nil || info.Name == "" {
		return mark{server: info.Server}, err
	}
	began := time.Now()
	m.span, m.expires = span{last: id, end: info.End, increment: info.Increment}, began.Add(markLifetime)
	if err := k.write(ctx, home, info.Name, id); err != nil {
		k.log.Debug("ids are handed out without a mark", "sequence", info.Name, "error", err)
		m.failed, m.expires = true, time.Now().Add(markBackoff*min(time.Since(began), recordTimeout))
	} else if info, err = k.fleet.DescribeSequence(ctx, home, oid); err != nil {
		return m, err
	}
	m.server = info.Server
	k.mu.Lock()
	defer k.mu.Unlock()
	k.last[oid] = m
	return m, nil
}

// write sends a mark to all other shards, and waits for the first to commit it. The rest end within recordTimeout.
func (k *marks) write(ctx context.Context, home, sequence string, id int64) error {
	add := func(ctx context.Context, tx pgx.Tx) error {
		var allowed bool
		if err := tx.QueryRow(ctx, hasMarksSQL, "insert").Scan(&allowed); err != nil || !allowed {
			return err
		}
		_, err := tx.Exec(ctx, addMarkSQL, sequence, id)
		return err
	}
	shards := k.topologies.Current().Shards
	results, sent := make(chan error, len(shards)), 0
	for _, sh := range shards {
		if sh.Name == home || k.fleet.Down(sh.Name) != nil {
			continue
		}
		sent++
		go func() {
			ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), recordTimeout)
			defer cancel()
			results <- k.fleet.Maintain(ctx, sh.Name, recordTimeout, add)
		}()
	}
	failure := errNoMark
	for range sent {
		if failure = <-results; failure == nil {
			break
		}
	}
	return failure
}

// passMarks moves the start of the span to the furthest mark that a shard has.
func (q *sequence) passMarks(ctx context.Context, tx pgx.Tx) error {
	var allowed bool
	if err := tx.QueryRow(ctx, hasMarksSQL, "select").Scan(&allowed); err != nil || !allowed {
		return err
	}
	distance, err := q.furthest(ctx, tx, `(select value from ringside.id_mark where sequence = $3) m`, "value", q.name)
	q.last = q.after(distance / q.step())
	return err
}
