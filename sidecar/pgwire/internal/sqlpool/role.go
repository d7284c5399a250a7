package sqlpool

import (
	"time"

	"ringside/internal/pgpool"
)

// A server judges a role, and applies its defaults, only when a session starts. So while a user has sessions on a
// shard, the pool checks the login from time to time, and renews the sessions if the result has changed. Only a login
// shows a changed password, which concerns only new clients. While none arrive, a look at the role mostly does.

const (
	// checkEvery is the time from the end of one check to the next.
	checkEvery = 4 * time.Second
	// checkLife is how long new clients rely on a login. It covers the next check, so few of them wait for one.
	checkLife = checkEvery + time.Second
)

// roleState is what a shard has last said to a user's login.
type roleState struct {
	refusal    error // nil: it has admitted the user
	barred     bool  // the refusal has another cause than a wrong password
	defaults   string
	changedAt  time.Time // when defaults last changed
	checkedAt  time.Time
	login      pgpool.LoginCheck // the last one
	loggedInAt time.Time
	arrivals   bool // a client has arrived since the last login began
	generation int  // rises with each renewal, which outdates the logins that are under way
	checking   bool
	waiters    []func() // for the end of the check
}

// record takes the result of a login, and reports whether the user's sessions must be renewed. They stay if only the
// password has changed, so that connected clients outlast its rotation, as they do on a server.
func (r *roleState) record(check pgpool.LoginCheck, now time.Time) (renew bool) {
	r.checkedAt, r.loggedInAt, r.login = now, now, check
	if check.Admitted || check.Refusal != nil {
		r.refusal, r.barred = check.Refusal, check.Barred
	}
	if check.Defaults != "" {
		if renew = r.defaults != "" && r.defaults != check.Defaults; renew {
			r.changedAt = now
		}
		r.defaults = check.Defaults
	}
	return renew || check.Barred
}

// AwaitCheck calls done when Refused and Outdated are up to date for a user on a shard, or the shard has failed to say.
// That is at once, unless the user has no session there.
func (p *Pools[C]) AwaitCheck(shard, user string, done func()) {
	for name := range p.shards { // Admit goes by all of them
		if u := p.find(name, user); u != nil {
			u.role.arrivals = true
		}
	}
	u := p.find(shard, user)
	if u == nil || u.pool.now().Sub(u.role.loggedInAt) < checkLife || !u.checkLogin() {
		done()
		return
	}
	u.role.waiters = append(u.role.waiters, done)
}

// Refused reports whether the shard has refused the user's last login.
func (p *Pools[C]) Refused(shard, user string) bool {
	u := p.find(shard, user)
	return u != nil && u.role.refusal != nil
}

// Admit returns the *pgconn.PgError of a shard that refuses a user but still has sessions of it. A new client must be
// turned away then, since it could use them. A refused password says nothing of clients that give another one, so
// the open sessions serve those while it is rotated.
func (p *Pools[C]) Admit(user string) error {
	for name := range p.shards {
		u := p.find(name, user)
		if u == nil || u.role.refusal == nil || len(u.sessions) == 0 {
			continue
		}
		if _, ofClients := p.deps.Password(user); ofClients || u.role.barred {
			return refusedBy(name, u.role.refusal)
		}
	}
	return nil
}

// Outdated reports whether a user's defaults, on a shard or on the home shard, have changed since a session was
// attached.
func (p *Pools[C]) Outdated(shard, user string, attached time.Time) bool {
	u := p.find(shard, user)
	if u == nil {
		return false
	}
	return attached.Before(u.role.changedAt) || u.pool.source != nil && u.pool.source.DefaultsChangedSince(attached)
}

// Renew closes the idle sessions, and the others when they are released. Passwords may have changed.
func (p *Pools[C]) Renew() {
	for _, pool := range p.shards {
		for _, u := range pool.users {
			u.renew()
			u.role.refusal, u.role.login = nil, pgpool.LoginCheck{}
			u.role.checkedAt, u.role.loggedInAt = time.Time{}, time.Time{}
		}
	}
}

// OutdateDefaults is Renew after the defaults of any role may have changed. All present sessions are Outdated then.
func (p *Pools[C]) OutdateDefaults() {
	p.Renew()
	for _, pool := range p.shards {
		for _, u := range pool.users {
			u.role.defaults = ""                               // the next login need not renew the sessions again
			u.role.changedAt = pool.now().Add(time.Nanosecond) // the loop's clock stands still during a turn
		}
	}
}

// find returns nil if the user has never asked for the shard.
func (p *Pools[C]) find(shard, user string) *userPool[C] {
	if pool := p.shards[shard]; pool != nil {
		return pool.users[user]
	}
	return nil
}

func (u *userPool[C]) renew() {
	u.role.generation++
	for _, s := range u.sessions {
		if s.expires = u.pool.now(); s.state == idle {
			u.close(s)
		}
	}
}

func (u *userPool[C]) login() pgpool.Login {
	pools := u.pool.pools
	password, _ := pools.deps.Password(u.name)
	return pgpool.Login{
		User: u.name, Password: password,
		IdleInTransactionTimeout: backstop(pools.cfg.IdleTransaction),
	}
}

// checkLogin starts a check on a goroutine if it can, and reports whether one is under way.
func (u *userPool[C]) checkLogin() bool {
	pools, r := u.pool.pools, &u.role
	source, err := pools.deps.Shards.Clients(u.pool.name)
	if r.checking || err != nil || pools.closed {
		return r.checking
	}
	login, generation, last, needed := u.login(), r.generation, r.login, r.arrivals
	r.checking, r.arrivals = true, false
	pools.goroutines.Go(func() {
		if !needed && source.Unchanged(pools.ctx, login.User, last) {
			pools.deps.Loop.Submit(func() {
				if r.checking, r.checkedAt = false, u.pool.now(); len(r.waiters) > 0 && !u.checkLogin() {
					r.endCheck()
				}
			})
			return
		}
		check := source.CheckLogin(pools.ctx, login)
		pools.deps.Loop.Submit(func() {
			u.loggedIn(generation, check)
			r.endCheck()
		})
	})
	return true
}

func (r *roleState) endCheck() {
	waiters := r.waiters
	r.checking, r.waiters = false, nil
	for _, done := range waiters {
		done()
	}
}

// loggedIn takes the result of a login that began in a generation.
func (u *userPool[C]) loggedIn(generation int, check pgpool.LoginCheck) {
	if generation == u.role.generation && u.role.record(check, u.pool.now()) {
		u.renew()
	}
}
