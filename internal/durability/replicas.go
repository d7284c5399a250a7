package durability

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"

	"ringside/internal/each"
	"ringside/internal/redisinfo"
	"ringside/internal/wait"
)

// A primary forgets a replica as soon as its link ends, although that is the very replica to wait for:
//
//  1. Sentinel promotes the replica. The former primary takes writes for some more seconds, and lists no replica.
//  2. A hand-over copies keys to the former primary, and deletes them from their source.
//  3. The former primary becomes a replica, and its resync deletes the copies.
//
// So a key on the server remembers how many replicas it has had lately.

// ReplicasKey holds that number. All builds take names with its prefix for ringside's own.
const ReplicasKey = "rs:copy:replicas"

const (
	// replicaMemory is how long a replica that has left still counts. It is the default of repl-backlog-ttl, and far
	// longer than Sentinel considers such a replica for promotion.
	replicaMemory = time.Hour
	// renewAfter keeps RememberReplicas from writing to an idle server all the time.
	renewAfter = time.Minute
	// ackPoll bounds one WAIT.
	ackPoll = 100 * time.Millisecond
)

// rememberScript raises the number to ARGV[1], and renews it for ARGV[3] seconds. ARGV[2] stands in for a missing key.
// The DEL lets the script write to a full server.
const rememberScript = `
local count = math.max(tonumber(ARGV[1]), tonumber(redis.call('GET', KEYS[1])) or tonumber(ARGV[2]))
redis.call('DEL', KEYS[1])
return redis.call('SET', KEYS[1], count, 'EX', ARGV[3])`

var errReplica = errors.New("it has become a replica")

// LagError says that some replicas of a server have not confirmed its data. Its text has the cure.
type LagError struct{ Confirmed, Connected, Expected int }

func (e *LagError) Error() string {
	text := fmt.Sprintf("waiting for its replicas, of which %d of %d have its keys", e.Confirmed, e.Expected)
	if e.Connected >= e.Expected {
		return text + "; the others lag, or are loading"
	}
	return fmt.Sprintf("%s; reconnect the missing ones or, if they are gone for good, run `SET %s %d EX %.0f` on "+
		"that server with redis-cli", text, ReplicasKey, e.Connected, replicaMemory.Seconds())
}

// replication is what a primary says of its replicas at one moment.
type replication struct {
	offset     int64   // of the primary
	online     []int64 // the offset that each replica in the state online has confirmed
	connected  int     // also those that are loading
	remembered int
	fresh      bool // ReplicasKey was written within renewAfter
}

// parseReplication takes INFO replication, and the value of ReplicasKey or "".
func parseReplication(info, remembered string) replication {
	r := replication{
		offset:    redisinfo.Number(info, "master_repl_offset"),
		connected: int(redisinfo.Number(info, "connected_slaves")),
	}
	for i := range r.connected {
		line := redisinfo.Field(info, "slave"+strconv.Itoa(i))
		fields := strings.NewReplacer(",", "\n", "=", ":").Replace(line)
		if redisinfo.Field(fields, "state") == "online" {
			r.online = append(r.online, redisinfo.Number(fields, "offset"))
		}
	}
	var err error
	if r.remembered, err = strconv.Atoi(remembered); err != nil {
		// No sidecar has seen a replica here. A backlog shows that there was at least one.
		r.remembered = int(redisinfo.Number(info, "repl_backlog_active"))
	}
	return r
}

func (r replication) expected() int { return max(r.connected, r.remembered) }

// confirmed counts the replicas that have come to an offset.
func (r replication) confirmed(offset int64) int {
	return each.Count(r.online, func(reached int64) bool { return reached >= offset })
}

func readReplication(ctx context.Context, server redis.Cmdable) (replication, error) {
	pipe := server.Pipeline()
	info := pipe.Info(ctx, "replication")
	life := pipe.PTTL(ctx, ReplicasKey)
	remembered := pipe.Get(ctx, ReplicasKey)
	if _, err := pipe.Exec(ctx); err != nil && !errors.Is(err, redis.Nil) {
		return replication{}, err
	}
	if redisinfo.Field(info.Val(), "role") != "master" {
		return replication{}, errReplica
	}
	r := parseReplication(info.Val(), remembered.Val())
	r.fresh = life.Val() > replicaMemory-renewAfter
	return r, nil
}

func (r replication) remember(ctx context.Context, server redis.Cmdable) *redis.Cmd {
	seconds := int(replicaMemory.Seconds())
	return server.Eval(ctx, rememberScript, []string{ReplicasKey}, len(r.online), r.remembered, seconds)
}

// RememberReplicas brings a primary's ReplicasKey up to date. While replicas are missing it lets the key expire.
func RememberReplicas(ctx context.Context, server redis.Cmdable) error {
	r, err := readReplication(ctx, server)
	if err != nil {
		return err
	}
	online := len(r.online)
	upToDate := online == r.remembered && r.fresh
	if online == 0 || online < r.remembered || upToDate {
		return nil
	}
	return r.remember(ctx, server).Err()
}

// AwaitReplicas returns nil when all replicas of a primary have what it had at the call, and a *LagError if they do not
// within patience. It renews ReplicasKey, so a caller that keeps waiting never forgets a replica. The client must
// stay with one process. A server without replicas costs one round trip.
func AwaitReplicas(ctx context.Context, server redis.Cmdable, patience time.Duration) error {
	deadline := time.Now().Add(patience)
	r, err := readReplication(ctx, server)
	target := r.offset
	for err == nil && r.confirmed(target) < r.expected() {
		if time.Now().After(deadline) {
			return &LagError{Confirmed: r.confirmed(target), Connected: r.connected, Expected: r.expected()}
		}
		if done, err := r.askForAcks(ctx, server); done || err != nil {
			return err
		}
		r, err = readReplication(ctx, server)
	}
	return err
}

// askForAcks has the replicas confirm their offsets now, and reports whether all did so within ackPoll. WAIT covers
// only what precedes the last write of its own connection, so a write goes with it. Where either is refused, the
// replicas still confirm once a second by themselves.
func (r replication) askForAcks(ctx context.Context, server redis.Cmdable) (done bool, err error) {
	pipe := server.Pipeline()
	r.remember(ctx, pipe)
	reply := pipe.Do(ctx, "WAIT", r.expected(), ackPoll.Milliseconds())
	_, err = pipe.Exec(ctx)
	if isRefusal(err) {
		return false, wait.Sleep(ctx, ackPoll)
	}
	acks, unreadable := reply.Int()
	return acks >= r.expected(), cmp.Or(err, unreadable)
}
