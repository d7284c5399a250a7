package catalog

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/internal/pgcatalog"
	"ringside/shard"
)

// The table is made when the balancer is first switched on, so that a role which may not create tables works without.
const createBalancer = `create table ringside.balancer (
	one     boolean primary key default true check (one),
	enabled boolean not null default false,
	holder  text not null default '',
	term    bigint not null default 0, -- rises with each new holder
	until   timestamptz not null default '-infinity',
	move    bigint not null default 0, -- the last one that it has started
	memory  bytea not null default ''
)`

const balancerExists = `select to_regclass('ringside.balancer') is not null`

// Balancer is the balancer's record. The zero value is that of a balancer that was never on.
type Balancer struct {
	On     bool
	Holder string // the process that acts; empty: none does
	Term   uint64 // rises with each new holder
	Move   int64  // the last one that it has started since it was switched on, or that still ran then; 0: none
	Memory []byte // what the holder has saved for its successors; opaque here
}

// BalancerClaim is what a balancer has planned a move by.
type BalancerClaim struct {
	Term       uint64
	LatestMove int64 // see Activity
}

// SwitchBalancer switches the balancer on or off. Switching it on makes it forget what it has saved. Once a call has
// switched it off, CreateBalancerMove fails.
func (c *Catalog) SwitchBalancer(ctx context.Context, on bool) error {
	return c.call(ctx, "switch the balancer", true, func(ctx context.Context) error {
		return pgx.BeginTxFunc(ctx, c.db, boundedTx, func(tx pgx.Tx) error {
			var there bool
			if err := tx.QueryRow(ctx, balancerExists).Scan(&there); err != nil || !there && !on {
				return err
			}
			if !there {
				if err := c.installBalancer(ctx, tx); err != nil {
					return fmt.Errorf("creating the table ringside.balancer (the role needs `grant create on schema "+
						"ringside`): %w", err)
				}
			}
			if _, err := tx.Exec(ctx, `insert into ringside.balancer default values on conflict do nothing`); err != nil {
				return err
			}
			_, err := tx.Exec(ctx, `update ringside.balancer b set enabled = $1, holder = '', term = term + 1,
	until = '-infinity', memory = '', move = case when not $1 or exists (
		select from ringside.move_part p where p.move = b.move and p.state in ('waiting', 'running')) then move else 0 end
where enabled <> $1`, on)
			return err
		})
	})
}

func (c *Catalog) installBalancer(ctx context.Context, tx pgx.Tx) error {
	if _, err := tx.Exec(ctx, `select pg_advisory_xact_lock($1, 0)`, int32(lockSchema)); err != nil {
		return err
	}
	var there bool
	err := tx.QueryRow(ctx, pgcatalog.InstalledSQL("balancer", "one")).Scan(&there)
	if err != nil || there {
		return err
	}
	if _, err := tx.Exec(ctx, createBalancer); err != nil {
		return err
	}
	c.grantBackups(ctx, tx)
	return nil
}

// grantBackups lets the roles that make backups read new tables. The catalog works without it.
func (c *Catalog) grantBackups(ctx context.Context, tx pgx.Tx) {
	err := pgx.BeginFunc(ctx, tx, func(tx pgx.Tx) error {
		_, err := tx.Exec(ctx, shard.GrantBackupsSQL)
		return err
	})
	if err != nil {
		c.log.Warn("roles that make backups may not be able to read the schema ringside", "error", err)
	}
}

// Balancer returns the balancer's record.
func (c *Catalog) Balancer(ctx context.Context) (b Balancer, err error) {
	err = c.call(ctx, "read the balancer", true, func(ctx context.Context) error {
		var there bool
		if err := c.db.QueryRow(ctx, balancerExists).Scan(&there); err != nil || !there {
			return err
		}
		err := c.db.QueryRow(ctx, `select enabled, case when until > clock_timestamp() then holder else '' end, term, move,
	memory from ringside.balancer`).Scan(&b.On, &b.Holder, &b.Term, &b.Move, &b.Memory)
		if errors.Is(err, pgx.ErrNoRows) {
			return nil
		}
		return err
	})
	return b, err
}

// LeadBalancer takes or renews the lease of a balancer that is on, for ttl by the catalog's clock, and returns the
// record. ok is false if it is off, or another process has the lease. A clock that was set back is treated as in Lead.
func (c *Catalog) LeadBalancer(ctx context.Context, holder string, ttl time.Duration) (b Balancer, ok bool, err error) {
	err = c.call(ctx, "lead the balancer", true, func(ctx context.Context) error {
		var there bool
		if err := c.db.QueryRow(ctx, balancerExists).Scan(&there); err != nil || !there {
			return err
		}
		err := c.db.QueryRow(ctx, `update ringside.balancer
set holder = $1, term = term + (holder <> $1)::int, until = clock_timestamp() + $2::float8 * interval '1 second'
where enabled and (holder = $1
	or until not between clock_timestamp() and clock_timestamp() + ($2::float8 + 60) * interval '1 second')
returning enabled, holder, term, move, memory`, holder, ttl.Seconds()).
			Scan(&b.On, &b.Holder, &b.Term, &b.Move, &b.Memory)
		if errors.Is(err, pgx.ErrNoRows) {
			return nil
		}
		return err
	})
	return b, err == nil && b.On, err
}

// SaveBalancer stores the memory of the holder of that term. It does nothing once the term is over.
func (c *Catalog) SaveBalancer(ctx context.Context, term uint64, memory []byte) error {
	return c.call(ctx, "save the balancer", true, func(ctx context.Context) error {
		_, err := c.db.Exec(ctx, `update ringside.balancer set memory = $2 where term = $1`, int64(term), memory)
		return err
	})
}

// ResignBalancer ends the lease of that term, so that another process need not wait for its end.
func (c *Catalog) ResignBalancer(ctx context.Context, term uint64) error {
	return c.call(ctx, "resign as the balancer", true, func(ctx context.Context) error {
		_, err := c.db.Exec(ctx, `update ringside.balancer set until = '-infinity' where term = $1`, int64(term))
		return err
	})
}

// CreateBalancerMove is CreateMoveAfter for the balancer. The error is ErrConflict unless the claim's term still lasts,
// no move was created since the claim's latest, and none is open. That is checked in the transaction that creates the
// move, so a holder that has stalled starts nothing.
func (c *Catalog) CreateBalancerMove(
	ctx context.Context, after int64, parts []NewPart, claim BalancerClaim,
) (id int64, err error) {
	return c.createMove(ctx, after, parts, func(ctx context.Context, tx pgx.Tx, move int64) error {
		tag, err := tx.Exec(ctx, `update ringside.balancer set move = $1 where enabled and term = $2
	and not exists (select from ringside.move where id > $3 and id <> $1)
	and not exists (select from ringside.move_part where state in ('waiting', 'running'))`,
			move, int64(claim.Term), claim.LatestMove)
		if err == nil && tag.RowsAffected() == 0 {
			return fmt.Errorf("%w: another move came first, or this process is not the balancer any more", ErrConflict)
		}
		return err
	})
}

// Activity is what the journal says of all moves.
type Activity struct {
	LatestMove int64 // 0: there was none
	// Busy is a move that is open, or has ended lately; 0: there is none.
	Busy int64
	Open bool // Busy is
}

// Activity returns what moves are doing. lately is how long after its end a move counts as Busy.
func (c *Catalog) Activity(ctx context.Context, lately time.Duration) (a Activity, err error) {
	err = c.call(ctx, "look for moves", true, func(ctx context.Context) error {
		var open, ended int64
		err := c.db.QueryRow(ctx, `select (select coalesce(max(id), 0) from ringside.move),
	coalesce(min(move) filter (where state in ('waiting', 'running')), 0),
	coalesce(max(move) filter (where ended_at between now() - $1::float8 * interval '1 second' and now()), 0)
from ringside.move_part`, lately.Seconds()).Scan(&a.LatestMove, &open, &ended)
		if a.Busy, a.Open = ended, open > 0; a.Open {
			a.Busy = open
		}
		return err
	})
	return a, err
}

// CompletedParts returns the parts of these moves that are done, with their vnodes.
func (c *Catalog) CompletedParts(ctx context.Context, moves []int64) ([]Part, error) {
	return c.parts(ctx, `true`, `where p.move = any($1) and p.state = 'done' order by p.id`, moves)
}
