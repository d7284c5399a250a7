package cdc

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/internal/pgpool"
	"ringside/shard/keyspace"
)

const (
	// Publication is the name of the publication on every shard. Its tables are those of the keyspaces.
	Publication = "ringside"
	// MoverOrigin marks what the mover writes, which changes no row: a transaction is ignored if it was written under the replication origin of that
	// name, or if it began with pg_logical_emit_message(true, MoverOrigin, ...), which needs no privilege.
	MoverOrigin = "ringside_mover"

	heartbeatPrefix = "ringside"
	outputPlugin    = "pgoutput"

	oldestServer       = 150000 // whose log is followed
	publishesGenerated = 180000 // the first version that can publish generated columns
)

// Key names a row that was changed, or the token of a cached table (package tabletoken).
// Its slices are the receiver's to keep, not to change.
type Key struct {
	Keyspace *keyspace.Keyspace
	Text     []byte // the whole key, canonical
	ShardKey []byte // canonical text of the shard_by field
	Shard    string // of a token: the shard whose rows have changed
}

// Deps is what is done about changes. Calls for one shard come one at a time.
type Deps struct {
	// Invalidate deletes the entries of these rows, at most Config.BatchKeys, from every server that may hold one, whatever they are but the poison of
	// living writers. Every change of them is visible on the shard before the call. After an error the same rows are given again, until it returns
	// nil; only then the log is acknowledged. It must end soon after ctx.
	Invalidate func(ctx context.Context, keys []Key) error
	// Flush makes all entries useless that a keyspace has for rows of a shard; an empty keyspace stands for all. It is
	// called after a TRUNCATE, a migration or a promotion, and when changes may have been missed. why is for logs.
	// After an error it is called again.
	Flush func(ctx context.Context, shard, keyspace, why string) error
	// FlushKeyspaces, if it is not nil, is called in place of Flush, once for all keyspaces that are due together. No
	// keyspaces stand for all.
	FlushKeyspaces func(ctx context.Context, shard string, keyspaces []string, why string) error
	// Owns is given the shard's copy of the topology, if it has one, whenever a session is opened there. An error says
	// that the database belongs to another cluster: the shard is Down, and nothing else is read, published or dropped
	// there. Calls for one shard may overlap. nil: no check.
	Owns func(topology []byte) error
}

// Config holds the keyspaces and limits of Followers. The zero value of any other field means its default.
type Config struct {
	Sidecar   string               // this sidecar's name, shown to the others as the follower
	Keyspaces []*keyspace.Keyspace // all table keyspaces

	// Polled says that the caller asks each shard Followers.Probe with its polls. Then only the sidecar that holds a
	// shard's lease has sessions there. Otherwise each sidecar keeps one.
	Polled bool
	// NoLog says that this sidecar follows no log. It still flushes after migrations and promotions, and it drops a
	// slot and a publication that no other sidecar uses.
	NoLog bool

	// LagLimit is by how much following may lag before the shard counts as degraded, at least Beat + Look. Default 2 s.
	LagLimit time.Duration
	// Beat is how often the follower marks the log and measures how long the mark takes to come by. Default 1 s.
	Beat time.Duration
	// Look is about how often a sidecar that does not follow looks whether somebody does. Default 500 ms.
	Look time.Duration
	// OffRetry is how often a shard is asked that cannot be followed because of its settings. Default 1 min.
	OffRetry time.Duration
	// Check is how often the tables are compared with their fingerprints and the publication. Default 1 s.
	Check time.Duration
	// CallTimeout bounds a statement, and the opening of a connection. Default 5 s.
	CallTimeout time.Duration
	// SlotWait bounds the making of a slot, which waits for all transactions that are under way. Default 10 s.
	SlotWait time.Duration
	// InvalidateTimeout and FlushTimeout bound one call of Deps. Defaults 10 s and 1 min.
	InvalidateTimeout, FlushTimeout time.Duration
	// BatchKeys is about the most rows that are handed out at once. Default 1000.
	BatchKeys int
	// PendingKeys is about how many rows of one shard may wait to be handed out, before reading stops. Default 20,000.
	PendingKeys int
}

// WithDefaults returns c with every zero field set to its default.
func (c Config) WithDefaults() Config {
	c.LagLimit = cmp.Or(c.LagLimit, 2*time.Second)
	c.Beat = cmp.Or(c.Beat, time.Second)
	c.Look = cmp.Or(c.Look, 500*time.Millisecond)
	c.OffRetry = cmp.Or(c.OffRetry, time.Minute)
	c.Check = cmp.Or(c.Check, time.Second)
	c.CallTimeout = cmp.Or(c.CallTimeout, 5*time.Second)
	c.SlotWait = cmp.Or(c.SlotWait, 10*time.Second)
	c.InvalidateTimeout = cmp.Or(c.InvalidateTimeout, 10*time.Second)
	c.FlushTimeout = cmp.Or(c.FlushTimeout, time.Minute)
	c.BatchKeys = cmp.Or(c.BatchKeys, 1000)
	c.PendingKeys = cmp.Or(c.PendingKeys, 20_000)
	return c
}

// Validate reports every field whose value cannot work. Zero fields count as their defaults.
func (c Config) Validate() error {
	c = c.WithDefaults()
	var errs []error
	for _, d := range []struct {
		name     string
		d, least time.Duration
	}{
		{"beat", c.Beat, 10 * time.Millisecond}, {"look", c.Look, 10 * time.Millisecond}, {"off_retry", c.OffRetry, 10 * time.Millisecond},
		{"check", c.Check, 10 * time.Millisecond}, {"call_timeout", c.CallTimeout, 100 * time.Millisecond}, {"slot_wait", c.SlotWait, 100 * time.Millisecond},
		{"invalidate_timeout", c.InvalidateTimeout, 10 * time.Millisecond}, {"flush_timeout", c.FlushTimeout, 10 * time.Millisecond},
		{"lag_limit", c.LagLimit, c.Beat + c.Look},
	} {
		if d.d < d.least {
			errs = append(errs, fmt.Errorf("%s is %v, must be at least %v", d.name, d.d, d.least))
		}
	}
	if c.BatchKeys < 1 || c.PendingKeys < c.BatchKeys {
		errs = append(errs, fmt.Errorf("batch_keys is %d and pending_keys %d: they must be at least 1, and not descend", c.BatchKeys, c.PendingKeys))
	}
	return errors.Join(errs...)
}

// pieceKeys is how many rows of a transaction are gathered before they are passed on.
func (c Config) pieceKeys() int { return max(1, c.BatchKeys/2) }

// leaseLength is how long a lease lasts that is neither renewed, every Check, nor kept by a stream.
func (c Config) leaseLength() time.Duration { return 2*c.Check + 3*time.Second }

// Shard is one shard to follow.
type Shard struct {
	Name string
	// DSN is a PostgreSQL connection string, URI or key=value. Through a pooler, tables are watched but the log is not
	// followed. It may hold a password and is never printed. Its role must be allowed to replicate, and own the tables
	// unless the publication has them.
	DSN string
	// Cluster is the cluster id in the name of the shard's slot (ClusterSlotName); empty gives SlotName. All sidecars
	// must give the same. A change makes a new slot and flushes; only running followers drop the old slot.
	Cluster string
	// Secondary says that this is not the home shard, so that it need not have the table of every keyspace.
	Secondary bool
	// Tokens says that tables are cached, so that the log is wanted even without keyspaces.
	Tokens bool
}

func (s Shard) slot() string { return ClusterSlotName(s.Cluster, s.Name) }

// configure returns the configuration of a connection to the shard. The error shows no secret.
func (s Shard) configure(o pgpool.Options) (*pgx.ConnConfig, error) {
	conf, err := pgpool.Configure(s.DSN, o)
	if err != nil {
		return nil, fmt.Errorf("shard %q: %w", s.Name, err)
	}
	return conf.ConnConfig, nil
}
