package catalog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"ringside/internal/pgpool"
	"ringside/shard"
)

const (
	// Timeout bounds every call, whatever its context allows.
	Timeout = 5 * time.Second

	// maxConns is how many sessions one sidecar uses at a time. One would do; a second lets a call through while the
	// first one's connection is being given up, and a third holds tickets (door.go). At rest, see idlePolicy.
	maxConns       = 3
	connectTimeout = 2 * time.Second
	closeTimeout   = 2 * time.Second

	// lockSchema is the class of the advisory lock, key 0, that everybody holds who installs something into the schema "ringside". The
	// list of ringside's advisory locks is in shard/origin.
	lockSchema = 0x52530003
)

var (
	// ErrConflict: the epoch has moved on, or there is nothing to change yet. Load, and decide anew.
	ErrConflict = errors.New("the topology was changed concurrently")
	// ErrUnavailable: the catalog's database cannot be reached or is not serving. A change that was under way may have been made: Load
	// shows it. Try again later.
	ErrUnavailable = errors.New("the catalog is unavailable")
)

// Record is a topology as the catalog holds it.
type Record struct {
	Epoch  uint64 // from 1
	Digest string // identifies the content; not empty
	Body   []byte // the encoded topology; not empty
}

func (r Record) validate() error {
	switch {
	case r.Epoch == 0 || r.Epoch > math.MaxInt64:
		return fmt.Errorf("catalog: epoch %d is not within 1..%d", r.Epoch, int64(math.MaxInt64))
	case r.Digest == "":
		return errors.New("catalog: the record has no digest")
	case len(r.Body) == 0:
		return errors.New("catalog: the record has no topology")
	}
	return nil
}

// Catalog is a connection to the catalog's database. Its methods may be called by any goroutine.
type Catalog struct {
	db     *pgxpool.Pool
	idle   *idlePolicy
	log    *slog.Logger
	ctx    context.Context // ends with Close
	cancel context.CancelFunc
	doors  doors

	backoffs backoffs

	patience shard.Patience
}

// Open connects and installs the table if it is missing. The error is ErrUnavailable when it may help to try again later; otherwise the
// connection string is wrong, or the role may not do what is needed. log may be nil.
func Open(ctx context.Context, dsn string, log *slog.Logger) (*Catalog, error) {
	log = cmp.Or(log, slog.New(slog.DiscardHandler))
	conf, err := pgpool.Configure(dsn, pgpool.Options{
		ApplicationName: "ringside catalog",
		ConnectTimeout:  connectTimeout,
		BoundLookup:     true,
		// A session may hold one of the idleSlots, and keepalives pause while a reply is unacknowledged.
		Settings: map[string]string{"tcp_user_timeout": "30000"},
	})
	if err != nil {
		return nil, fmt.Errorf("catalog: %w", err)
	}
	c := &Catalog{log: log.With("component", "catalog"), idle: newIdlePolicy(conf), doors: doors{life: ticketLife}}
	if c.db, err = pgpool.NewUnbudgeted(conf, maxConns, &c.patience); err != nil {
		return nil, fmt.Errorf("catalog: %w", err)
	}
	c.idle.db = c.db
	c.ctx, c.cancel = context.WithCancel(context.Background())
	if err := c.call(ctx, "install", true, c.installRepeatedly); err != nil {
		c.Close()
		return nil, err
	}
	return c, nil
}

// Close ends the calls under way and closes the connections. A server that does not answer is not waited for longer than closeTimeout: its
// connections then end behind our back, within pgx's own 15 s. Close may be called more than once.
func (c *Catalog) Close() {
	c.cancel()
	closed := make(chan struct{})
	go func() {
		defer close(closed)
		c.db.Close()
	}()
	select {
	case <-closed:
	case <-time.After(closeTimeout):
		c.log.Warn("the catalog's server does not answer; leaving its connections")
	}
}

// Load returns the topology; found is false when none has been created yet.
func (c *Catalog) Load(ctx context.Context) (r Record, found bool, err error) {
	return c.LoadUnless(ctx, 0, "")
}

// LoadUnless is Load for a caller that has the topology with that epoch and digest. If the catalog holds the same one,
// the server neither reads nor sends it, and the record has no Body.
func (c *Catalog) LoadUnless(ctx context.Context, epoch uint64, digest string) (r Record, found bool, err error) {
	err = c.call(ctx, "load", true, func(ctx context.Context) error {
		r, found, err = c.load(ctx, epoch, digest)
		return err
	})
	return r, found, err
}

func (c *Catalog) load(ctx context.Context, knownEpoch uint64, knownDigest string) (Record, bool, error) {
	var r Record
	var epoch int64
	const sql = `select epoch, digest, case when (epoch, digest) <> ($1, $2) then topology end from ringside.catalog`
	err := c.db.QueryRow(ctx, sql, int64(knownEpoch), knownDigest).Scan(&epoch, &r.Digest, &r.Body)
	switch {
	case errors.Is(err, pgx.ErrNoRows):
		return Record{}, false, nil
	case err != nil:
		return Record{}, false, err
	}
	r.Epoch = uint64(epoch)
	return r, true, nil
}

// Create stores the first topology. When there is one already, also when it is being created in the same moment, that one is returned and
// created is false.
func (c *Catalog) Create(ctx context.Context, first Record) (r Record, created bool, err error) {
	if err := first.validate(); err != nil {
		return Record{}, false, err
	}
	// To be repeated is harmless: at worst the record that the first attempt stored is found, and called somebody else's.
	err = c.call(ctx, "create", true, func(ctx context.Context) error {
		// The insert waits for another one that is under way. The row can only be missing afterwards if an operator removed it.
		for range 3 {
			tag, err := c.db.Exec(ctx, `insert into ringside.catalog (epoch, digest, topology) values ($1, $2, $3) on conflict do nothing`,
				int64(first.Epoch), first.Digest, first.Body)
			if err != nil {
				return err
			}
			if tag.RowsAffected() == 1 {
				r, created = first, true
				return nil
			}
			var found bool
			if r, found, err = c.load(ctx, 0, ""); err != nil || found {
				return err
			}
		}
		return ErrConflict
	})
	return r, created, err
}

// CompareAndSwap replaces the topology of epoch from by next, whose epoch must be from+1. The error is ErrConflict when the catalog is at
// another epoch or empty. After any other error the change may have been made: Load shows it.
func (c *Catalog) CompareAndSwap(ctx context.Context, from uint64, next Record) error {
	return c.CompareAndSwapAs(ctx, 0, from, next)
}

// ErrDeposed: another driver of moves has taken over.
var ErrDeposed = errors.New("another sidecar drives the moves")

// CompareAndSwapAs is CompareAndSwap by the driver of moves with that token. The error is ErrDeposed when it is that no more: what it believes to be
// committed may have moved on.
func (c *Catalog) CompareAndSwapAs(ctx context.Context, token, from uint64, next Record) error {
	if err := next.validate(); err != nil {
		return err
	}
	if next.Epoch != from+1 {
		return fmt.Errorf("catalog: epoch %d does not follow epoch %d", next.Epoch, from)
	}
	return c.swap(ctx, token, from, next)
}

func (c *Catalog) swap(ctx context.Context, token, from uint64, next Record) error {
	return c.call(ctx, "change", false, func(ctx context.Context) error {
		tag, err := c.db.Exec(ctx, `update ringside.catalog set epoch = $2, digest = $3, topology = $4, changed_at = now()
where epoch = $1 and ($5 = 0 or exists (select from ringside.driver where token = $5 for share))`, int64(from), int64(next.Epoch), next.Digest, next.Body, int64(token))
		if err == nil && tag.RowsAffected() == 0 && token != 0 {
			var drives bool
			if err := c.db.QueryRow(ctx, `select exists (select from ringside.driver where token = $1)`, int64(token)).Scan(&drives); err != nil || !drives {
				return cmp.Or(err, ErrDeposed)
			}
		}
		if err == nil && tag.RowsAffected() == 0 {
			return fmt.Errorf("%w: it is not at epoch %d any more", ErrConflict, from)
		}
		return err
	})
}
