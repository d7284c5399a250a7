package propose

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"ringside/internal/deployment"
	"ringside/internal/each"
	"ringside/sidecar/config"
	"ringside/sidecar/topology"
)

// Proxy returns the configuration of a sidecar that serves the plain keys of the given servers, and warnings to log.
//
// A first start needs every server to answer and to fit. A later one needs them to be those of the stored topology,
// which would otherwise be served in their place; it goes ahead while a server is down.
func Proxy(ctx context.Context, o Options, getenv func(string) string) (*config.Config, []string, error) {
	d := &draft{Options: o, getenv: getenv}
	if err := d.parseProxy(); err != nil {
		return nil, nil, err
	}
	dep, err := d.deployment()
	if err != nil {
		return nil, nil, err
	}
	stored, _ := dep.Saved() // the sidecar warns of a file that it cannot read, and starts without it
	errs := d.surveyServers(ctx, dep)
	if stored != nil && cmp.Or(errs...) == nil && !slices.ContainsFunc(d.servers, isMarked) &&
		slices.Equal(addressesIn(stored), d.addresses()) {
		// The servers were replaced or uninstalled. By the stored topology, the sidecar would refuse those that have
		// keys.
		if err := os.Remove(deployment.TopologyFile(dep.Config)); err != nil {
			return nil, nil, err
		}
		stored = nil
	}
	if stored != nil {
		err = d.resume(stored, errs)
	} else {
		err = d.begin(ctx, errs)
	}
	if err != nil {
		return nil, nil, err
	}
	d.warnOfDatabases()
	cfg, err := d.load()
	return cfg, d.warnings, err
}

// parseProxy fills the draft with all that needs no server.
func (d *draft) parseProxy() (err error) {
	if err := d.parseServers(); err != nil {
		return err
	}
	if err := d.prepareServers(); err != nil {
		return err
	}
	if err := d.chooseListeners(); err != nil {
		return err
	}
	if d.exposed() && d.getenv(passwordVariable) == "" {
		return inputErrorf("--listen %s can be reached from other machines: set %s to the password that clients "+
			"must send, or listen on 127.0.0.1", d.Listen, passwordVariable)
	}
	// Unlike Init it cannot take the servers' password: it runs at every start, and existing clients send none.
	if d.password == "" && !strings.HasPrefix(d.Listen, "unix:") && slices.ContainsFunc(d.servers, server.hasPassword) {
		d.warnf("Redis wants a password, but %s is open to every local user: set %s", d.Listen, passwordVariable)
	}
	if d.DataDir == "" {
		cfg, err := d.load()
		if err != nil {
			return err
		}
		// No two proxies of a machine have the same listen address.
		d.DataDir = d.chooseDataDir(filepath.Join(cfg.DataDir, "proxy-"+notInFileName.ReplaceAllString(d.Listen, "-")))
	}
	d.DataDir, err = filepath.Abs(d.DataDir)
	return err
}

var notInFileName = regexp.MustCompile(`[^\w.]`)

// chooseDataDir returns a directory in parent, which has one for each cluster that was served at this address. It is
// that of a cluster with one of the given servers if there is one, since `cache add` and `cache remove` may have
// changed the cluster since its directory was named.
func (d *draft) chooseDataDir(parent string) string {
	chosen := ""
	entries, _ := os.ReadDir(parent) // none before the first start
	for _, entry := range entries {
		dir := filepath.Join(parent, entry.Name())
		t, _ := topology.LoadFile(deployment.TopologyFile(&config.Config{DataDir: dir}))
		switch {
		case t == nil || t.Undecided():
		case slices.Equal(addressesIn(t), d.addresses()):
			return dir
		case d.sharesServer(t):
			chosen = dir
		}
	}
	return cmp.Or(chosen, filepath.Join(parent, d.digest()))
}

// addressesIn returns those of a topology's cache servers, sorted.
func addressesIn(t *topology.Topology) []string {
	addrs := each.Map(t.Caches, func(c topology.Cache) string { return c.Addr })
	slices.Sort(addrs)
	return addrs
}

// begin completes the draft for a first start. errs are those of the survey.
func (d *draft) begin(ctx context.Context, errs []error) error {
	if err := cmp.Or(errs...); err != nil {
		return err
	}
	d.placeKeys()
	if d.whole { // of several servers, auto keeps those that come with keys
		d.chooseModes()
	}
	if i := slices.IndexFunc(d.servers, d.isForeign); i >= 0 {
		return fmt.Errorf("the Redis server at %s belongs to another ringside cluster: leave it out, serve it with that "+
			"cluster's file, or release it with `ringside uninstall -c FILE`", d.servers[i].Addr)
	}
	if err := d.findRing(ctx); err != nil {
		return err
	}
	if d.hadOtherRing() && len(d.Join) == 0 { // a sidecar that it joins would tell it that ring
		return errors.New(otherRing + ". Start as before, or --join a sidecar of that cluster. If that cluster is gone, " +
			"start from the file that `ringside init` proposes")
	}
	return nil
}

// resume makes the draft agree with the stored topology. errs are those of the survey.
func (d *draft) resume(stored *topology.Topology, errs []error) error {
	flags := "--redis " + strings.Join(addressesIn(stored), " --redis ")
	switch {
	case slices.Equal(addressesIn(stored), d.addresses()):
	case filepath.Base(d.DataDir) == d.digest() && d.sharesServer(stored):
		// These flags have founded the cluster. A supervisor repeats them after `cache add`, and that start must
		// succeed.
		d.warnf("the cluster's servers were changed since its first start, and are served as they are: write %s", flags)
	default:
		return fmt.Errorf("the topology in %s has other servers, which own its keys: start with %s and use `ringside "+
			"cache add` and `cache remove`, or give another --data-dir for another cluster", d.DataDir, flags)
	}
	if i := slices.IndexFunc(errs, func(err error) bool { return errors.Is(err, errLogin) }); i >= 0 {
		return errs[i]
	}
	servers := make([]server, len(stored.Caches))
	for i, c := range stored.Caches {
		if given := slices.IndexFunc(d.servers, func(s server) bool { return s.Addr == c.Addr }); given >= 0 {
			servers[i] = d.servers[given]
		}
		servers[i].Name, servers[i].Addr, servers[i].Weight = c.Name, c.Addr, int(c.Weight)
	}
	d.servers = servers
	return nil
}

// sharesServer reports whether t has one of the draft's servers.
func (d *draft) sharesServer(t *topology.Topology) bool {
	return slices.ContainsFunc(t.Caches, func(c topology.Cache) bool { return slices.Contains(d.addresses(), c.Addr) })
}
