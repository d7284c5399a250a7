package operator

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"ringside/internal/each"
	"ringside/internal/enrolment"
	"ringside/internal/pgcatalog"
	"ringside/internal/pgpool"
	"ringside/shard"
	"ringside/sidecar/admin"
	"ringside/sidecar/config"
	"ringside/sidecar/internal/sqlstats"
	"ringside/sidecar/topology"
)

const (
	// None of postgres.users can log in to a shard; only a warning while that has no rows.
	shardNoLogin admin.ProblemKind = "shard_no_login"
	// A query that cached results need fails; only a warning while the results of some users or tables are cached.
	shardNoResults admin.ProblemKind = "shard_no_results"
)

const (
	// tryEvery is how long the callers of /status share a trial while nothing points to a fault.
	tryEvery = 10 * time.Second
	// tryWithin bounds a trial. It allows for two connect timeouts.
	tryWithin = 30 * time.Second
	// peerWait is how long a sidecar keeps another one waiting for its trial.
	peerWait = answerWithin * 2 / 3
)

// mainPath keeps promise P12. It tries what every SQL client needs: a login on each shard, and the queries without
// which no result is cached. A trial uses no client's password or settings, so no client's mistake can fail it. It
// costs one login on each shard, unless that fails. Safe for concurrent use.
type mainPath struct {
	reporter *Reporter
	trials   shared[struct{}]
	last     atomic.Pointer[findings] // of the last trial that has ended; nil before the first
}

// findings returns those of the last trial. They stay until another has ended, which /status may not wait for.
func (m *mainPath) findings() findings {
	if last := m.last.Load(); last != nil {
		return *last
	}
	return findings{}
}

// refresh starts a trial unless the last one is recent, and waits for it until ctx ends.
func (m *mainPath) refresh(ctx context.Context) {
	maxAge := tryEvery
	if m.inDoubt() {
		maxAge = inspectEvery
	}
	if t := m.reporter.Topology.Current(); t != nil && m.reporter.SQLStats != nil {
		m.trials.get(ctx, t.Epoch, maxAge, m.try)
	}
}

// refreshForPeer is refresh for another sidecar's /status. It tries only in doubt, so that the logins of a healthy
// cluster do not grow with its sidecars.
func (m *mainPath) refreshForPeer() {
	if m.inDoubt() {
		ctx, cancel := context.WithTimeout(context.Background(), peerWait)
		defer cancel()
		m.refresh(ctx)
	}
}

// inDoubt reports whether the last trial has found something, or clients have lately met what may be a fault.
func (m *mainPath) inDoubt() bool {
	if m.reporter.SQLStats == nil {
		return false
	}
	if last := m.findings(); len(last.Problems)+len(last.Warnings) > 0 {
		return true
	}
	stats := m.reporter.SQLStats()
	fails := func(p sqlstats.Pool) bool { return p.Fails }
	return stats.Recent.ResultFaults > 0 || slices.ContainsFunc(stats.Pools, fails)
}

// try tries all shards at once.
func (m *mainPath) try() (done struct{}) {
	ctx, cancel := context.WithTimeout(context.Background(), tryWithin)
	defer cancel()
	r := m.reporter
	t := r.Topology.Current()
	logins := busiestFirst(r.Shards.Caches.Loaded().Postgres, r.SQLStats().Users)
	byShard := make([]findings, len(t.Shards))
	each.Parallel(t.Shards, func(i int, _ topology.Shard) {
		byShard[i] = m.tryLogins(ctx, t, i, logins)
		byShard[i].include(m.tryCatalogs(ctx, t, t.Shards[i].Name))
	})
	var all findings
	for _, f := range byShard {
		all.include(f)
	}
	m.last.Store(&all)
	return done
}

// SQLLogins returns a function that gives the logins of the SQL port's users on the shards, by the present
// configuration.
func SQLLogins(current func() *config.Config) func() []pgpool.Login {
	return func() []pgpool.Login { return loginsOf(current().Postgres) }
}

// loginsOf takes the section of the SQL port, which is nil if that is off.
func loginsOf(port *config.Postgres) []pgpool.Login {
	if port == nil {
		return nil
	}
	return each.Map(port.Users, func(u config.PostgresUser) pgpool.Login {
		password := cmp.Or(u.ServerPassword, u.Password)
		return pgpool.Login{User: u.Name, Password: string(password), IdleInTransactionTimeout: port.IdleTransaction}
	})
}

// busiestFirst returns loginsOf by the number of their clients.
func busiestFirst(port *config.Postgres, users []sqlstats.User) []pgpool.Login {
	clients := map[string]int{}
	for _, u := range users {
		clients[u.Name] = u.Clients
	}
	logins := loginsOf(port)
	slices.SortStableFunc(logins, func(a, b pgpool.Login) int { return cmp.Compare(clients[b.User], clients[a.User]) })
	return logins
}

// userTrial is the trial of one user on one shard.
type userTrial struct {
	pgpool.Trial
	user string
}

// tryLogins tries the users on the shard at an index of t, until one has no failure.
func (m *mainPath) tryLogins(ctx context.Context, t *topology.Topology, index int, logins []pgpool.Login) findings {
	name := t.Shards[index].Name
	clients, err := m.reporter.Fleet.Clients(name)
	if err != nil {
		return findings{} // the fleet has yet to hear of the shard
	}
	profile := ""
	if name == t.Home() && t.CachesResults() {
		profile = pgcatalog.StampedProfileSQL
	}
	var trials []userTrial
	for _, login := range logins {
		trial := clients.Try(ctx, login, profile)
		trials = append(trials, userTrial{trial, login.User})
		mayBeThisUser := pgcatalog.Recurs(trial.Statement) || pgcatalog.SQLState(trial.Login) != ""
		if !mayBeThisUser {
			break
		}
	}
	hasRows := name == t.Home() || slices.Contains(t.ShardTable(), uint16(index))
	return judgeTrials(name, hasRows, trials)
}

// judgeTrials reports a problem if no trial on a shard has succeeded. One user's refused login is left to
// sqlLoginWarnings.
func judgeTrials(name string, hasRows bool, trials []userTrial) (f findings) {
	if len(trials) == 0 {
		return f
	}
	last := trials[len(trials)-1]
	mayServe := errors.Is(last.Login, pgpool.ErrInconclusive) || last.Login == nil && !pgcatalog.Recurs(last.Statement)
	uncached := each.Filter(trials, func(t userTrial) bool { return pgcatalog.Recurs(t.Statement) })
	switch {
	case mayServe:
		for _, t := range uncached {
			f.warn(noResultsProblem(name, "no result is cached for the SQL user "+t.user, t.profileError()))
		}
	case len(uncached) > 0:
		f.add(noResultsProblem(name, "no result is cached", uncached[0].profileError()))
	case hasRows:
		f.add(noLoginProblem(name, trials[0].Login))
	default:
		f.warn(noLoginProblem(name, trials[0].Login))
	}
	return f
}

func (t userTrial) profileError() error {
	return fmt.Errorf("reading the settings and roles of %s: %w", t.user, t.Statement)
}

// tryCatalogs reads of a shard what cached results need besides the clients' profiles. That is cheap while the
// catalogs do not change.
func (m *mainPath) tryCatalogs(ctx context.Context, t *topology.Topology, name string) (f findings) {
	if !t.CachesResults() {
		return f
	}
	watcher, isHome := m.reporter.Catalogs, name == t.Home()
	_, err := watcher.RefreshWithResults(ctx, name)
	if err == nil {
		_, err = watcher.ConfiguredSettings(ctx, name)
	}
	if err == nil && isHome && t.Format() >= enrolment.KeyedFormat {
		_, err = watcher.ResultSecret(ctx, name)
	}
	switch {
	case !pgcatalog.Recurs(err):
	case isHome:
		f.add(noResultsProblem(name, "no result is cached", err))
	default:
		f.warn(noResultsProblem(name, "no result of a sharded or reference table is cached", err))
	}
	return f
}

func noResultsProblem(name, what string, err error) admin.Problem {
	return admin.Problem{
		Kind: shardNoResults, Subject: name, What: what, Detail: shard.Cause(err), Cure: pgcatalog.CureOf(err),
	}
}

func noLoginProblem(name string, err error) admin.Problem {
	p := admin.Problem{
		Kind: shardNoLogin, Subject: name, What: "no SQL client can log in to shard " + name, Detail: shard.Cause(err),
		Cure: "let the shard's direct_dsn, or its dsn if it has none, lead to the primary without a pooler",
	}
	switch {
	case errors.Is(err, shard.ErrOverloaded):
		p.Cure = "raise the shard's budget with `ringside shard set " + name + " --max-connections N`"
	case pgcatalog.SQLState(err) != "":
		p.Cure = "correct postgres.users, or their roles on the shard; `ringside doctor` tries each, and prints the cure"
	}
	return p
}
