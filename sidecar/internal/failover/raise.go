package failover

import (
	"context"
	"fmt"
	"log/slog"

	"github.com/jackc/pgx/v5"

	"ringside/internal/pgcatalog"
)

// step is one transaction on a shard.
type step = func(context.Context, pgx.Tx) error

// raise moves the home shard's sequences beyond the ids of all shards. It holds no lock between its steps, so a sidecar
// that freezes delays no other. Of several that try at once, the first to finish counts.
type raise struct {
	home   string
	shards []string // with the home shard
	tables []string // of sharded keyspaces, which may have no guard
	on     func(ctx context.Context, shard string, do step) error
	before func(incarnation string) string // origin.FailoverState.Before of the home shard
	log    *slog.Logger

	token       string // of ringside.sequence_check; empty if the sequences are raised already
	incarnation string // of the home shard
	checked     string // the incarnation of the last check; empty after a recovery, or the load of a dump
	sequences   []*sequence
}

type sequence struct {
	span
	oid             uint32
	name            string   // quoted
	tables, columns []string // quoted, in pairs: the columns that take its values as they are
	mayUse, maySet  bool
	used            uint64 // the distance of the furthest id that was found
}

func (r *raise) run(ctx context.Context) error {
	if err := r.on(ctx, r.home, r.list); err != nil || r.token == "" {
		return err
	}
	if r.checked != "" {
		restored, err := r.wasRestored(ctx)
		if err != nil {
			return err
		}
		if !restored {
			r.sequences = nil
		}
	}
	for _, q := range r.sequences {
		if !q.mayUse {
			return fmt.Errorf("ringside's role needs USAGE on the sequence %s", q.name)
		}
	}
	if len(r.sequences) > 0 {
		if err := r.survey(ctx); err != nil {
			return err
		}
	}
	return r.on(ctx, r.home, r.apply)
}

func (r *raise) list(ctx context.Context, tx pgx.Tx) error {
	if _, err := tx.Exec(ctx, `insert into ringside.sequence_check default values on conflict do nothing`); err != nil {
		return err
	}
	err := tx.QueryRow(ctx, `select coalesce(min(token::text), ''), ringside.incarnation_id(),
	coalesce(min(incarnation) filter (where raised = tableoid), '')
from ringside.sequence_check where not ringside.sequences_raised()`).Scan(&r.token, &r.incarnation, &r.checked)
	if err != nil || r.token == "" {
		return err
	}
	rows, _ := tx.Query(ctx, pgcatalog.SpreadSequencesSQL, r.tables) // CollectRows returns the error
	r.sequences, err = pgx.CollectRows(rows, func(row pgx.CollectableRow) (*sequence, error) {
		q := &sequence{}
		return q, row.Scan(&q.oid, &q.name, &q.increment, &q.end, &q.tables, &q.columns, &q.mayUse, &q.maySet)
	})
	return err
}

// survey finds each sequence's span, and the furthest id in it.
func (r *raise) survey(ctx context.Context) error {
	if err := r.on(ctx, r.home, r.each((*sequence).readLast)); err != nil {
		return err
	}
	for _, do := range []step{r.each((*sequence).passMarks), r.each((*sequence).avoidCopy)} {
		for _, name := range r.shards {
			if name == r.home {
				continue
			}
			if err := r.on(ctx, name, do); err != nil {
				return err
			}
		}
	}
	for _, name := range r.shards {
		if err := r.on(ctx, name, r.each((*sequence).scan)); err != nil {
			return err
		}
	}
	return nil
}

func (r *raise) each(do func(*sequence, context.Context, pgx.Tx) error) step {
	return func(ctx context.Context, tx pgx.Tx) error {
		if _, err := tx.Exec(ctx, `set local row_security = off`); err != nil { // an error is better than hidden rows
			return err
		}
		for _, q := range r.sequences {
			if err := do(q, ctx, tx); err != nil {
				return fmt.Errorf("sequence %s: %w", q.name, err)
			}
		}
		return nil
	}
}

func (r *raise) apply(ctx context.Context, tx pgx.Tx) error {
	tag, err := tx.Exec(ctx, `update ringside.sequence_check set raised = tableoid, incarnation = $2
where token::text = $1 and ringside.incarnation_id() = $2 and (raised, incarnation) is distinct from (tableoid, $2)`,
		r.token, r.incarnation)
	if err != nil || tag.RowsAffected() == 0 || len(r.sequences) == 0 {
		return err
	}
	r.log.Info("raising the home shard's sequences after its recovery", "shard", r.home, "sequences", len(r.sequences))
	return r.each((*sequence).advance)(ctx, tx)
}

// discardSQL follows nextval. With CACHE, the pooled session would keep values from before the raise.
const discardSQL = `discard sequences`

// readLast draws a value if the sequence has given none, since its position does not show until then.
func (q *sequence) readLast(ctx context.Context, tx pgx.Tx) error {
	err := tx.QueryRow(ctx, `select coalesce(pg_catalog.pg_sequence_last_value($1::oid), pg_catalog.nextval($1::oid))`,
		q.oid).Scan(&q.last)
	if err == nil {
		_, err = tx.Exec(ctx, discardSQL)
	}
	return err
}

func (q *sequence) avoidCopy(ctx context.Context, tx pgx.Tx) error {
	var last *int64
	err := tx.QueryRow(ctx, pgcatalog.LastValueSQL, q.name).Scan(&last)
	if last != nil {
		q.span = q.before(*last)
	}
	return err
}

func (q *sequence) scan(ctx context.Context, tx pgx.Tx) error {
	for i, table := range q.tables {
		var exists bool // a shard that is being added may lack it
		if err := tx.QueryRow(ctx, `select pg_catalog.to_regclass($1) is not null`, table).Scan(&exists); err != nil {
			return err
		}
		if !exists {
			continue
		}
		distance, err := q.furthest(ctx, tx, table, q.columns[i])
		if err != nil {
			return err
		}
		q.used = max(q.used, distance)
	}
	return nil
}

// furthest returns the greatest distance of a column's values up to the horizon. args are from's parameters from $3 on.
func (q *sequence) furthest(ctx context.Context, tx pgx.Tx, from, column string, args ...any) (uint64, error) {
	var lowest, highest *int64
	sql := fmt.Sprintf(`select min(%[1]s)::int8, max(%[1]s)::int8 from %s where %[1]s between $1::int8 and $2::int8`,
		column, from)
	args = append([]any{min(q.last, q.horizon()), max(q.last, q.horizon())}, args...)
	if err := tx.QueryRow(ctx, sql, args...).Scan(&lowest, &highest); err != nil || lowest == nil {
		return 0, err
	}
	return max(q.distance(*lowest), q.distance(*highest)), nil
}

// advance never sets the sequence back, although direct writers may have used it since the survey.
func (q *sequence) advance(ctx context.Context, tx pgx.Tx) error {
	target := q.target(q.used)
	if err := q.readLast(ctx, tx); err != nil {
		return err
	}
	steps := q.distance(target) / q.step()
	if steps == 0 {
		return nil
	}
	sql := fmt.Sprintf(`select pg_catalog.setval(%d::oid, '%d')`, q.oid, target)
	if !q.maySet {
		sql = fmt.Sprintf(`select count(pg_catalog.nextval(%d::oid)) from (select pg_catalog.generate_series(1, %d)) n; %s`,
			q.oid, steps, discardSQL)
	}
	_, err := tx.Exec(ctx, sql)
	return err
}
