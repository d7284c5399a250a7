package handover

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"

	"ringside/cache"
	"ringside/internal/each"
	"ringside/sidecar/topology"
)

// What the claim on a destination holds, if not the token of the driver that may copy there. Both are final, except
// that a hand-over which its source has cancelled takes a seal back.
const (
	claimSealed    = "sealed"    // the copies are exact, and count
	claimCancelled = "cancelled" // the copies do not count
)

// claimPrefix begins the name of a claim, which goes on like that of its ledger.
const claimPrefix = cache.Prefix + "copy:"

// claimLife is how long a claim outlives its hand-over.
const claimLife = 10 * time.Minute

// destination is one database of one new owner in a hand-over of format 2, and the two keys that the hand-over has for
// it in the server's database 0.
type destination struct {
	c      *Carrier
	name   string
	db     int
	client *redis.Client // of database 0; nil: the server was given up
	claim  string
	// ledger is the set of the keys that are copies. The script that stores a key lists it, so the ledger is the proof
	// both that a copy may be discarded and that the original may be deleted.
	ledger string
}

// destinations lists the new owners of a hand-over: those of database 0, then one for each other database.
func (c *Carrier) destinations(t *topology.Topology, h topology.Handover) ([]*destination, error) {
	ledger, servers := t.Ledger(h)
	all := each.Map(servers, func(name string) *destination { return &destination{c: c, name: name, ledger: ledger} })
	for _, db := range t.MovingDatabases(h) {
		ledger := fmt.Sprintf("%s%d:%s:db%d", topology.LedgerPrefix, h.Since, h.From, db)
		all = append(all, &destination{c: c, name: serverOf(t, db), db: db, ledger: ledger})
	}
	for _, d := range all {
		d.claim = claimPrefix + strings.TrimPrefix(d.ledger, topology.LedgerPrefix)
		if t.Caches[t.CacheIndex(d.name)].GivenUp != "" {
			continue
		}
		var err error
		if d.client, err = c.client(t, d.name, ""); err != nil {
			return nil, err
		}
	}
	return all, nil
}

// present leaves out the destinations that were given up.
func present(all []*destination) []*destination {
	return each.Filter(all, func(d *destination) bool { return d.client != nil })
}

// setClaim makes the claim hold value, unless it is final and force is not set. It returns what the claim holds then.
func (d *destination) setClaim(ctx context.Context, value string, force bool) (string, error) {
	now, err := d.c.scripts.claim.Run(ctx, d.client, []string{d.claim}, value, force).Text()
	return now, serverError(d.name, err)
}

// swapClaim makes the claim hold value if it holds was, and returns what it holds then. Empty stands for no claim.
func (d *destination) swapClaim(ctx context.Context, was, value string) (string, error) {
	now, err := d.c.scripts.swap.Run(ctx, d.client, []string{d.claim}, was, value).Text()
	return now, serverError(d.name, err)
}

// getClaim returns what the claim holds; empty: there is none.
func (d *destination) getClaim(ctx context.Context) (string, error) {
	now, err := d.client.Get(ctx, d.claim).Result()
	if err == redis.Nil {
		return "", nil
	}
	return now, serverError(d.name, err)
}

// seal says that the copies are exact. A server that they have filled up refuses it.
func (d *destination) seal(ctx context.Context, token string) error {
	err := d.c.scripts.seal.Run(ctx, d.client, []string{d.claim, d.ledger}, token, claimSealed).Err()
	if redis.HasErrorPrefix(err, "OOM") {
		return stop("%s is out of memory with the keys that it is to get", d.name)
	}
	return serverError(d.name, scriptError(err))
}

// discardListed deletes the copies that the ledger lists, while the claim holds token.
func (d *destination) discardListed(ctx context.Context, token string) error {
	for {
		n, err := d.c.scripts.discard.Run(ctx, d.client, []string{d.claim, d.ledger}, token, d.c.cfg.Batch, d.db).Int64()
		if err != nil || n == 0 {
			return serverError(d.name, scriptError(err))
		}
	}
}

// listed returns those of the keys that are in the ledger, and the others.
func (d *destination) listed(ctx context.Context, keys []string) (yes, no []string, err error) {
	cmd := d.client.SMIsMember(ctx, d.ledger, keys)
	if cmd.Err() != nil {
		return nil, nil, serverError(d.name, cmd.Err())
	}
	for i, is := range cmd.Val() {
		if is {
			yes = append(yes, keys[i])
		} else {
			no = append(no, keys[i])
		}
	}
	return yes, no, nil
}

// ledgerEvicted reports whether a server that has evicted keys lacks the ledger, although close has not deleted it.
func (d *destination) ledgerEvicted(ctx context.Context) (bool, error) {
	pipe := d.client.Pipeline()
	ledgers, life, stats := pipe.Exists(ctx, d.ledger), pipe.PTTL(ctx, d.claim), pipe.Info(ctx, "stats")
	if _, err := pipe.Exec(ctx); err != nil {
		return false, serverError(d.name, err)
	}
	closed := life.Val() > 0
	return ledgers.Val() == 0 && !closed && cache.InfoNumber(stats.Val(), "evicted_keys") > 0, nil
}

// eachListed goes through the ledger, some keys at a time.
func (d *destination) eachListed(ctx context.Context, visit func(keys []string) error) error {
	for cursor := uint64(0); ; {
		keys, next, err := d.client.SScan(ctx, d.ledger, cursor, "", pageKeys).Result()
		if err != nil {
			return serverError(d.name, err)
		}
		if len(keys) > 0 {
			err = visit(keys)
		}
		if cursor = next; err != nil || cursor == 0 {
			return err
		}
	}
}

// close ends the hand-over on the destination: what copies it has are ordinary keys from now on.
func (d *destination) close(ctx context.Context) error {
	pipe := d.client.Pipeline()
	pipe.PExpire(ctx, d.claim, claimLife) // first: see ledgerEvicted
	pipe.Unlink(ctx, d.ledger)
	_, err := pipe.Exec(ctx)
	return serverError(d.name, err)
}

// anySealed reports whether one of the destinations has a seal. The first seal is set when all copies are exact.
func anySealed(ctx context.Context, all []*destination) (sealed bool, err error) {
	for _, d := range present(all) {
		now, failed := d.getClaim(ctx)
		if now == claimSealed {
			return true, nil
		}
		if failed != nil {
			err = failed
		}
	}
	return false, err
}

// databasesSealed reports whether every whole database is known to be sealed on its destination. A hold is completed
// only then: a destination that has died or was restarted since may never have the database that its source still has.
func databasesSealed(ctx context.Context, all []*destination) bool {
	for _, d := range all {
		if d.db == 0 {
			continue
		}
		if d.client == nil {
			return false
		}
		if now, _ := d.getClaim(ctx); now != claimSealed {
			return false
		}
	}
	return true
}

// restoreSteps gives a source that has come back as another process the step that its hand-overs have come to. Its
// marker may be lost, or older than a switch, and sidecars would send the keys of the new owners to it again.
func (c *Carrier) restoreSteps(ctx context.Context, conn *redis.Conn, t *topology.Topology, server string) error {
	for _, h := range t.Handovers {
		if h.From != server || t.Format() == topology.Format1 {
			continue
		}
		all, err := c.destinations(t, h)
		if err != nil {
			return err
		}
		sealed, err := anySealed(ctx, all)
		if sealed {
			_, err = c.changeMarker(ctx, conn, server, func(m topology.Marker) topology.Marker {
				return forward(m, t.Epoch, h.Since, topology.Handed, liveAt(t, server))
			})
		}
		if err != nil {
			return err
		}
	}
	return nil
}
