package systemtest

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"time"

	"github.com/redis/go-redis/v9"

	"ringside/internal/local/localcluster"
	"ringside/internal/local/realredis"
	"ringside/internal/rig"
)

// resyncWithin bounds a resync. A server whose clock steps may drop its replica, and would wait for it for ever.
const resyncWithin = 15 * time.Second

// resync replaces a server's data under its run_id by the same plain keys and older entries of rows. The server fails
// over to a replica, which loses no write; the replica gets the old entries; the server loads all from it and is
// promoted again.
func (s *schedule) resync(c *localcluster.Cache, rnd *rand.Rand) (err error) {
	ctx, cancel := context.WithTimeout(context.Background(), resyncWithin)
	defer cancel()
	server := directClient(c.Addr())
	defer server.Close()
	if err := server.ConfigSet(ctx, "repl-diskless-sync-delay", "0").Err(); err != nil {
		return err
	}
	standby, err := realredis.Start(ctx, realredis.Options{Args: []string{
		"--replicaof", "127.0.0.1", strconv.Itoa(c.Port()),
		"--repl-diskless-sync-delay", "0", "--enable-debug-command", "local",
	}})
	if err != nil {
		return err
	}
	replica := directClient(standby.Addr())
	defer func() {
		// Whatever has failed, the server is a master with a complete AOF before the lane may kill it.
		ctx, cancel := context.WithTimeout(context.Background(), recoverWithin)
		defer cancel()
		_ = server.Do(ctx, "FAILOVER", "ABORT").Err() // refused when none is under way
		err = errors.Join(err,
			// Redis refuses while it loads, and a load can begin at any moment until it has accepted.
			rig.Poll(recoverWithin, func() error { return server.Do(ctx, "REPLICAOF", "NO", "ONE").Err() }),
			awaitInfo(ctx, server, "aof_rewrite_in_progress:0", "aof_rewrite_scheduled:0"),
			replica.Close(), standby.Stop(),
			// Hand-overs would wait for the replica. The key has no expiry, which a step of the clock would pass.
			awaitInfo(ctx, server, "connected_slaves:0"), server.Set(ctx, "rs:copy:replicas", 0, 0).Err())
	}()
	if err := awaitInfo(ctx, server, "state=online"); err != nil {
		return err
	}
	old, err := cachedRows(ctx, server)
	if err != nil {
		return err
	}
	s.pause(between(rnd, 200*time.Millisecond, time.Second)) // writers outdate some of them
	if err := server.Do(ctx, "FAILOVER").Err(); err != nil {
		return err
	}
	if err := awaitInfo(ctx, server, "role:slave", "master_link_status:up", "no-failover"); err != nil {
		return err
	}
	if _, err := replica.TxPipelined(ctx, func(pipe redis.Pipeliner) error {
		// With another id the replica cannot continue the server's stream, and sends all its data.
		pipe.Do(ctx, "DEBUG", "CHANGE-REPL-ID")
		pipe.ClientKillByFilter(ctx, "TYPE", "replica")
		for i := 0; i < len(old); i += 2 {
			pipe.Set(ctx, old[i], old[i+1], 10*time.Minute)
		}
		return nil
	}); err != nil {
		return err
	}
	if err := awaitInfo(ctx, replica, "sync_full:1", "state=online"); err != nil {
		return err
	}
	return awaitInfo(ctx, server, "master_link_status:up")
}

// cachedRows returns the name and the text of each entry that holds a row or its absence.
func cachedRows(ctx context.Context, server *redis.Client) ([]string, error) {
	const script = `
local found = {}
for _, name in ipairs(redis.call('KEYS', ARGV[1])) do
  local entry = redis.call('GET', name)
  if entry and entry:find('^[VA]') then found[#found + 1] = name; found[#found + 1] = entry end
end
return found`
	return server.Eval(ctx, script, nil, entriesOfUsers).StringSlice()
}

// awaitInfo waits until one answer to INFO has all these texts, or until the deadline of ctx.
func awaitInfo(ctx context.Context, server *redis.Client, texts ...string) error {
	deadline, _ := ctx.Deadline()
	return rig.Poll(time.Until(deadline), func() error {
		if !rig.ContainsAll(server.Info(ctx).Val(), texts...) {
			return fmt.Errorf("INFO of %s does not say %q", server.Options().Addr, texts)
		}
		return nil
	})
}
