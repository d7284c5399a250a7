package cdc

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/internal/each"
	"ringside/shard/keyspace"
)

const (
	// lockedFor is how long a step waits for its table's lock. That lock blocks no reads or writes, but a migration
	// queues behind it, and changes are not handed out meanwhile.
	lockedFor = 100 * time.Millisecond
	// autovacuumWait is longer than the default deadlock_timeout, after which the server cancels an autovacuum that is
	// in the way. One step of a term waits that long, before following begins.
	autovacuumWait = 1200 * time.Millisecond
)

// publisher keeps the publication what it should be, as far as the role may. It is safe for concurrent use.
type publisher struct {
	site      *site
	keyspaces []*keyspace.Keyspace
	retry     time.Duration // how long a statement is not repeated that the role was not allowed to run

	mu       sync.Mutex // held from a survey until its outcome has been passed on
	refusals map[string]refusal
	waited   bool   // for autovacuumWait
	last     survey // of inspect, which repeats it while the shard is idle
	activity string // of the shard, before last
}

type refusal struct {
	err error
	at  time.Time
}

// outcome is the survey after the steps that were tried.
type outcome struct {
	survey
	failed error  // of those steps
	hazard string // the statements, of those that failed, without which writes or migrations can fail
}

// inspect surveys the tables, and takes the steps up to a purpose short of cover. It owes no flush: the marks show the
// next session what has changed. It does nothing while publish is at work.
func (p *publisher) inspect(ctx context.Context, upTo purpose, then func(outcome)) error {
	if !p.mu.TryLock() {
		return nil
	}
	defer p.mu.Unlock()
	if activity := p.site.activity(ctx); activity == "" || activity != p.activity {
		v, err := p.site.survey(ctx, p.keyspaces)
		if err != nil {
			return err
		}
		p.last, p.activity = v, activity
	}
	o, err := p.alter(ctx, p.last, upTo, false)
	if err == nil {
		then(o)
	}
	return err
}

// publish takes all steps. What was not published before is owed a flush, written down in the same transaction, or
// before it; if this shard has never been followed nothing is, because what was cached until now has its TTL as the
// bound anyway. marks are those of the last follower. It is an error if there is no publication afterwards.
func (p *publisher) publish(ctx context.Context, followed bool, marks []string, then func(outcome)) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	defer func() { p.waited = true }()
	v, err := p.site.survey(ctx, p.keyspaces)
	if err != nil {
		return err
	}
	if missed := v.missed(p.keyspaces, marks); followed && len(missed) > 0 {
		if err := p.site.owe(ctx, missed, "the tables, or their publication, were replaced or changed"); err != nil {
			return err
		}
	}
	o, err := p.alter(ctx, v, cover, followed)
	switch {
	case err != nil:
		return err
	case o.publication.exists:
		then(o)
		return nil
	case code(o.failed) == codePrivilege:
		all := each.Map(v.steps(p.keyspaces), func(s step) string { return s.sql })
		return &settingError{
			what:   fmt.Sprintf("the role of the dsn may not create the publication: %v", errors.Unwrap(o.failed)),
			advice: "let the owner of the tables run: " + strings.Join(all, "; "),
		}
	case o.failed != nil:
		return o.failed
	}
	return errChanged // it was dropped at once
}

// alter takes the steps for v up to a purpose, and surveys again if one succeeded. A step that fails is no error.
func (p *publisher) alter(ctx context.Context, v survey, upTo purpose, owing bool) (outcome, error) {
	o := outcome{survey: v}
	altered := false
	for _, s := range v.steps(p.keyspaces) {
		if s.purpose > upTo || ctx.Err() != nil {
			break
		}
		if !owing {
			s.touched = nil
		}
		err := p.take(ctx, s, upTo == cover)
		if err == nil {
			altered = true
			continue
		}
		if o.failed == nil {
			o.failed = fmt.Errorf("%s: %w", s.sql, err)
		}
		if !v.publication.exists && !altered {
			break
		}
	}
	if err := ctx.Err(); err != nil {
		return o, err
	}
	if altered {
		var err error
		if o.survey, err = p.site.survey(ctx, p.keyspaces); err != nil {
			return o, err
		}
	}
	var harmful []string
	for _, s := range o.steps(p.keyspaces) {
		if _, refused := p.refusals[s.sql]; s.purpose == unblock || s.purpose == relax && refused {
			harmful = append(harmful, s.sql)
		}
	}
	o.hazard = strings.Join(harmful, "; ")
	return o, nil
}

// take takes one step, unless the role was refused it a moment ago: each attempt leaves an error in the server's log.
func (p *publisher) take(ctx context.Context, s step, mayWait bool) error {
	if r, ok := p.refusals[s.sql]; ok && time.Since(r.at) < p.retry {
		return r.err
	}
	wait := lockedFor
	if mayWait && !p.waited {
		wait = min(autovacuumWait, p.site.timeout/2)
	}
	err := p.site.alter(ctx, s, wait)
	delete(p.refusals, s.sql)
	switch code(err) {
	case codeLockNotAvailable:
		p.waited = p.waited || mayWait
	case codePrivilege:
		if p.refusals == nil {
			p.refusals = map[string]refusal{}
		}
		p.refusals[s.sql] = refusal{err, time.Now()}
	}
	return err
}

// alter runs a step's transaction, which waits for a lock no longer than wait.
func (s *site) alter(ctx context.Context, st step, wait time.Duration) error {
	ctx, done := s.bounded(ctx)
	defer done()
	return pgx.BeginFunc(ctx, s.conn, func(tx pgx.Tx) error {
		if _, err := tx.Exec(ctx, `select pg_catalog.set_config('lock_timeout', $1, true)`, milliseconds(wait)); err != nil {
			return err
		}
		if _, err := tx.Conn().PgConn().Exec(ctx, st.sql).ReadAll(); err != nil || len(st.touched) == 0 {
			return err
		}
		_, err := tx.Exec(ctx, oweSQL, st.touched, "the tables were not published, or not as they are now")
		return err
	})
}
