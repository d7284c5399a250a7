package propose

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"ringside/cache"
	"ringside/internal/deployment"
	"ringside/internal/each"
	"ringside/internal/sentinel"
	"ringside/sidecar/config"
)

// This file finds the Sentinels of the cache servers, so that the proposed file follows their failovers.

const sentinelTimeout = 5 * time.Second

var errIsSentinel = errors.New("is a sentinel: `ringside init --redis` with that address writes a file that follows it")

// watchers are the Sentinels of a server. The zero value is none.
type watchers struct {
	sentinel.Group
	passwordVariable string // empty: they have no password
}

// surveyPrimaries is surveyServers that takes a Sentinel for its primary, and finds the Sentinels of each primary.
func (d *draft) surveyPrimaries(ctx context.Context, dep *deployment.Deployment) error {
	errs := d.surveyServers(ctx, dep)
	if slices.ContainsFunc(errs, func(err error) bool { return errors.Is(err, errIsSentinel) }) {
		if err := d.replaceSentinels(ctx, dep, errs); err != nil {
			return err
		}
		errs = d.surveyServers(ctx, dep)
	}
	if err := cmp.Or(errs...); err != nil {
		return err
	}
	failures := make([]error, len(d.servers))
	var wg sync.WaitGroup
	for i := range d.servers {
		if s := &d.servers[i]; s.watchers.Master == "" {
			wg.Go(func() { failures[i] = d.discoverSentinels(ctx, dep, s) })
		}
	}
	wg.Wait()
	for i, s := range d.servers {
		if failures[i] != nil {
			d.warnf("Sentinels watch the Redis server at %s, but %v. The sidecar follows their failovers only if that "+
				"address does, or `sentinel:` replaces it (docs/guides/cache-servers.md)", s.Addr, failures[i])
		}
		if w := s.watchers; w.passwordVariable == sentinelPasswordVariable {
			d.refer(variable{w.passwordVariable, w.Password, "the password of the Sentinels"})
		}
	}
	return nil
}

// replaceSentinels puts its primary in the place of each server that is a Sentinel, once. errs are those of the survey.
func (d *draft) replaceSentinels(ctx context.Context, dep *deployment.Deployment, errs []error) error {
	var primaries []server
	for i, s := range d.servers {
		if given := s.Addr; errors.Is(errs[i], errIsSentinel) {
			if err := d.askSentinel(ctx, dep, &s); err != nil {
				return fmt.Errorf("the server at %s is a sentinel, and %w", given, err)
			}
		}
		if !slices.ContainsFunc(primaries, func(earlier server) bool { return earlier.Addr == s.Addr }) {
			primaries = append(primaries, s)
		}
	}
	d.servers = primaries
	return nil
}

// askSentinel makes s, which has the address of a Sentinel, the primary that it watches.
func (d *draft) askSentinel(ctx context.Context, dep *deployment.Deployment, s *server) error {
	w := d.newWatchers(dep, s, sentinel.Group{Addrs: []string{s.Addr}})
	masters, err := w.Masters(ctx, s.Addr)
	if errors.Is(err, sentinel.ErrLogin) { // the survey has logged in as the server's user
		w.Username, w.Password, w.passwordVariable = s.Username, string(s.Password), s.variable
		masters, err = w.Masters(ctx, s.Addr)
	}
	switch {
	case err != nil:
		return fmt.Errorf("cannot be asked: %w", err)
	case len(masters) == 0:
		return errors.New("watches no primary: give it one with `sentinel monitor`")
	case len(masters) > 1:
		return fmt.Errorf("watches several primaries (%s): give the address of each that you want, which "+
			"`SENTINEL GET-MASTER-ADDR-BY-NAME` tells", printable(strings.Join(masters, ", ")))
	}
	w.Master = masters[0]
	peers, err := w.Peers(ctx, s.Addr)
	if err != nil {
		return fmt.Errorf("cannot be asked: %w", err)
	}
	w.Addrs = append(w.Addrs, slices.DeleteFunc(peers, func(peer string) bool { return peer == s.Addr })...)
	primary, err := sentinel.Latest(w.Ask(ctx))
	s.Addr, s.watchers = primary.Addr, w
	return err
}

// discoverSentinels gives s the Sentinels that watch it, if any do. The error says why those cannot be used.
func (d *draft) discoverSentinels(ctx context.Context, dep *deployment.Deployment, s *server) error {
	client := dep.Cache(s.Name, s.Addr, 0)
	defer func() { _ = client.Close() }() // it has only read
	group, watched := sentinel.Discover(ctx, client)
	group.Addrs = slices.DeleteFunc(group.Addrs, func(addr string) bool { return config.CheckAddr(addr) != nil })
	if !watched || len(group.Addrs) == 0 {
		return nil
	}
	// The user has not named these addresses, so they do not get the server's password.
	w := d.newWatchers(dep, s, group)
	primary, err := sentinel.Latest(w.Ask(ctx))
	if errors.Is(err, sentinel.ErrLogin) && w.Password == "" {
		w.passwordVariable = sentinelPasswordVariable // the user is still to set it
		s.watchers = w
		return nil
	}
	if err != nil {
		return err
	}
	named := dep.Cache(s.Name, primary.Addr, 0)
	defer func() { _ = named.Close() }() // it has only read
	if cache.InfoField(named.Info(ctx, "server").Val(), "run_id") != s.facts.RunID {
		return fmt.Errorf("they call it %s, which does not lead to it from here", primary.Addr)
	}
	s.watchers = w
	return nil
}

// newWatchers adds to a group of Sentinels the TLS settings of their server, and the password of the environment.
func (d *draft) newWatchers(dep *deployment.Deployment, s *server, group sentinel.Group) watchers {
	w := watchers{Group: group}
	w.TLS, w.Timeout = dep.CacheConfig(s.Name, s.Addr).TLS, sentinelTimeout
	if w.Password = d.getenv(sentinelPasswordVariable); w.Password != "" {
		w.passwordVariable = sentinelPasswordVariable
	}
	return w
}

// render writes the lines that stand in the place of addr. remark ends the first one.
func (w watchers) render(p *page, remark string) {
	addrs := each.Map(w.Addrs, quote)
	p.linef("    sentinel:%s", remark)
	p.linef("      master: %s\n      addrs: [%s]", word(w.Master), strings.Join(addrs, ", "))
	login{username: w.Username, variable: w.passwordVariable}.render(p, "      ")
}
