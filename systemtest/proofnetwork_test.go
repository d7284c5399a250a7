package systemtest

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/url"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"testing"

	"ringside/internal/failpoint"
	"ringside/internal/local/localcluster"
	"ringside/internal/rig"
)

// network is what makes the sidecars of a cluster fail from within: for each one the file of its orders, and a
// link to each server.
type network struct {
	t   *testing.T
	dir string

	mu     sync.Mutex // guards the following
	orders map[string]*failpoint.Orders
	links  map[string]map[string]*rig.Relay // by sidecar and server
	busy   map[string]*sync.Mutex           // by sidecar: held by who kills it, and starts it again
}

func newNetwork(t *testing.T) *network {
	t.Helper()
	return &network{
		t: t, dir: t.TempDir(), orders: map[string]*failpoint.Orders{},
		links: map[string]map[string]*rig.Relay{}, busy: map[string]*sync.Mutex{},
	}
}

func (r *network) file(sidecar string) string { return filepath.Join(r.dir, sidecar+".json") }

// env is localcluster.Options.Env.
func (r *network) env(c *localcluster.Cluster, sidecar string) []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.orders[sidecar] == nil { // else it is started again
		if err := r.prepare(c, sidecar); err != nil {
			r.t.Error(err)
		}
	}
	return []string{failpoint.Environment + "=" + r.file(sidecar)}
}

func (r *network) prepare(c *localcluster.Cluster, sidecar string) error {
	r.busy[sidecar] = &sync.Mutex{}
	r.orders[sidecar] = &failpoint.Orders{At: map[failpoint.Point]failpoint.Order{}, Routes: map[string]string{}}
	r.links[sidecar] = map[string]*rig.Relay{}
	targets := map[string]string{"c4": c.Spares[0].Addr()}
	for _, s := range c.Caches {
		targets[s.Name] = s.Addr()
	}
	for _, s := range c.Shards {
		dsn, err := url.Parse(s.DSN())
		if err != nil {
			return err
		}
		targets[s.Name] = dsn.Host
	}
	for name, target := range targets {
		l := rig.NewRelay(r.t, target, nil)
		r.links[sidecar][name] = l
		r.orders[sidecar].Routes[target] = l.Addr()
	}
	return r.write(sidecar)
}

// write is called with mu held.
func (r *network) write(sidecar string) error {
	r.orders[sidecar].Number++
	text, err := json.Marshal(r.orders[sidecar])
	if err != nil {
		return err
	}
	next := r.file(sidecar) + ".next"
	if err := os.WriteFile(next, text, 0o600); err != nil {
		return err
	}
	return os.Rename(next, r.file(sidecar))
}

// order changes the orders of a sidecar. It has them a few milliseconds later.
func (r *network) order(sidecar string, change func(o *failpoint.Orders)) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	change(r.orders[sidecar])
	return r.write(sidecar)
}

// seen waits until a sidecar goes by its present orders, or has died. It does not die by earlier ones from then on.
func (r *network) seen(a *rig.Sidecar) error {
	return rig.Poll(rig.Limit, func() error {
		text, err := os.ReadFile(r.file(a.Name) + failpoint.Seen)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		r.mu.Lock()
		number := r.orders[a.Name].Number
		r.mu.Unlock()
		if string(text) != strconv.Itoa(number) && a.Running() {
			return fmt.Errorf("sidecar %s has not seen its orders", a.Name)
		}
		return nil
	})
}

// without has all sidecars leave out these rules, and no others.
func (r *network) without(rules ...failpoint.Rule) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	var errs []error
	for name, o := range r.orders {
		o.Without = rules
		errs = append(errs, r.write(name))
	}
	return errors.Join(errs...)
}

// alone waits until nobody else kills and starts a sidecar, and returns what is to be unlocked afterwards.
func (r *network) alone(sidecar string) *sync.Mutex {
	r.mu.Lock()
	busy := r.busy[sidecar]
	r.mu.Unlock()
	busy.Lock()
	return busy
}

// link is the one from a sidecar to a server.
func (r *network) link(sidecar, server string) *rig.Relay {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.links[sidecar][server]
}

// heal undoes all orders but those about rules, and heals all links.
func (r *network) heal() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	var errs []error
	for name, o := range r.orders {
		o.NoPeers = false
		clear(o.At)
		errs = append(errs, r.write(name))
		for l := range maps.Values(r.links[name]) {
			l.Heal()
		}
	}
	return errors.Join(errs...)
}
