package main

import (
	"context"
	"fmt"
	"strings"
	"time"

	"ringside/cmd/ringside/internal/adminclient"
	"ringside/internal/display"
	"ringside/sidecar/admin"
	"ringside/sidecar/config"
	"ringside/sidecar/topology"
)

type cacheCmd struct {
	Add    cacheAddCmd    `cmd:"" help:"Add a cache server."`
	Drain  cacheDrainCmd  `cmd:"" help:"Move all keys off a cache server, so that it can be removed."`
	Weight cacheWeightCmd `cmd:"" help:"Change a cache server's share of the keys."`
	Remove cacheRemoveCmd `cmd:"" help:"Remove a cache server that is drained, is down, or never joined."`
	Set    cacheSetCmd    `cmd:"" help:"Change a cache server's address, or what happens to its plain keys when it fails."`
	Adopt  cacheAdoptCmd  `cmd:"" help:"Move keys that are on the wrong cache server to the right one."`
	Claim  cacheClaimCmd  `cmd:"" help:"Accept the server now at a cache server's address, with its data."`
	Cancel cacheCancelCmd `cmd:"" help:"Undo the running cache server change or database move."`
}

type cacheAddCmd struct {
	Name      string      `arg:"" type:"name" help:"A permanent name. It decides which keys the server gets."`
	Addr      string      `arg:"" optional:"" help:"host, host:port or a redis:// URL that all sidecars can reach (default: from the sidecar's configuration)."`
	Weight    int64       `default:"1" placeholder:"1" help:"Relative share of the keys (default: 1)."`
	Flush     bool        `xor:"keys" help:"Delete any keys that the server holds."`
	Adopt     bool        `xor:"keys" help:"Keep the server's keys and give it weight 0; then run ringside cache adopt."`
	PlainKeys string      `placeholder:"MODE" help:"auto, keep or disposable (default: plain_keys in the sidecar's configuration)."`
	Change    changeFlags `embed:""`
}

type cacheDrainCmd struct {
	Name   string      `arg:"" type:"name" help:"The cache server."`
	Change changeFlags `embed:""`
}

type cacheWeightCmd struct {
	Name   string      `arg:"" type:"name" help:"The cache server."`
	Weight int64       `arg:"" help:"The new weight. With 0 the server holds only its whole databases."`
	Change changeFlags `embed:""`
}

type cacheSetCmd struct {
	Name      string      `arg:"" type:"name" help:"The cache server."`
	PlainKeys *string     `enum:"auto,keep,disposable" placeholder:"MODE" help:"keep: its keys give errors until it returns. disposable: other servers replace it, and its keys are lost. Or auto."`
	Addr      string      `placeholder:"ADDR" help:"Its new address, such as that of a promoted replica."`
	LoseKeys  bool        `help:"With --addr: give up the plain keys that the new address lacks."`
	Change    changeFlags `embed:""`
}

type cacheClaimCmd struct {
	Name   string      `arg:"" type:"name" help:"The cache server."`
	Change changeFlags `embed:""`
}

type cacheCancelCmd struct {
	Change changeFlags `embed:""`
}

type cacheRemoveCmd struct {
	Name     string      `arg:"" type:"name" help:"The cache server."`
	LoseKeys bool        `help:"Give up the plain keys and whole databases of an unreachable server."`
	Change   changeFlags `embed:""`
}

// Run adds the server.
func (c *cacheAddCmd) Run(ctx context.Context, env *environment) error {
	mode := strings.ToLower(c.PlainKeys)
	if mode != "" && !topology.Mode(mode).Valid() {
		return misusef("--plain-keys is %q: it must be auto, keep or disposable", c.PlainKeys)
	}
	addr, err := cacheAddr(env, c.Name, c.Addr)
	if err != nil {
		return err
	}
	if c.Adopt && c.Weight == 1 { // the default; the sidecar refuses any other weight
		c.Weight = 0
	}
	return c.Change.run(ctx, env, admin.Change{
		Verb: admin.AddCache, Name: c.Name, Addr: addr, Weight: c.Weight,
		Flush: c.Flush, Adopt: c.Adopt, PlainKeys: mode,
	})
}

// cacheAddr returns host:port of the address that an operator has given for a server; "" for none.
func cacheAddr(env *environment, name, text string) (string, error) {
	if text == "" {
		return "", nil
	}
	server, err := config.ParseCacheAddress(text)
	if err != nil {
		return "", fmt.Errorf("addr %w", err)
	}
	if server.Username != "" || server.Password != "" || server.TLS != nil {
		printWarning(env, fmt.Sprintf("only %s is passed on: each sidecar takes credentials and TLS from its own file. "+
			"Unless default_cache has them, first add the URL under caches in every file, with name: %s, and send SIGHUP",
			server.Addr, config.Redact(name)))
	}
	return server.Addr, nil
}

// Run drains the server.
func (c *cacheDrainCmd) Run(ctx context.Context, env *environment) error {
	return c.Change.run(ctx, env, admin.Change{Verb: admin.DrainCache, Name: c.Name})
}

// Run gives the server its weight.
func (c *cacheWeightCmd) Run(ctx context.Context, env *environment) error {
	return c.Change.run(ctx, env, admin.Change{Verb: admin.WeighCache, Name: c.Name, Weight: c.Weight})
}

// Run removes the server.
func (c *cacheRemoveCmd) Run(ctx context.Context, env *environment) error {
	return c.Change.run(ctx, env, admin.Change{Verb: admin.RemoveCache, Name: c.Name, LoseKeys: c.LoseKeys})
}

// Run gives the server its mode or its address.
func (c *cacheSetCmd) Run(ctx context.Context, env *environment) error {
	switch {
	case (c.PlainKeys == nil) == (c.Addr == ""):
		return misusef("give either --plain-keys or --addr")
	case c.PlainKeys != nil && c.LoseKeys:
		return misusef("--lose-keys goes with --addr")
	case c.PlainKeys != nil:
		c.Change.Wait = false // it is carried out when it is committed
		return c.Change.run(ctx, env, admin.Change{Verb: admin.SetCache, Name: c.Name, PlainKeys: *c.PlainKeys})
	}
	addr, err := cacheAddr(env, c.Name, c.Addr)
	if err != nil {
		return err
	}
	return c.Change.run(ctx, env, admin.Change{Verb: admin.SetCache, Name: c.Name, Addr: addr, LoseKeys: c.LoseKeys})
}

// Run claims the server.
func (c *cacheClaimCmd) Run(ctx context.Context, env *environment) error {
	return c.Change.run(ctx, env, admin.Change{Verb: admin.ClaimCache, Name: c.Name})
}

// Run takes the change back.
func (c *cacheCancelCmd) Run(ctx context.Context, env *environment) error {
	return c.Change.run(ctx, env, admin.Change{Verb: admin.CancelChange})
}

// request commits a change and prints the sidecar's warning, if there is one. With --wait it waits for its turn.
func (f *changeFlags) request(
	ctx context.Context, env *environment, change admin.Change,
) (*adminclient.Client, admin.Changed, error) {
	client, err := f.client(env)
	if err != nil {
		return nil, admin.Changed{}, err
	}
	var changed adminclient.Answer[admin.Changed]
	if f.Wait && !change.DryRun {
		began := time.Now()
		changed, err = client.ChangeInTurn(ctx, change, f.waiting(env))
		f.WaitLimit = max(0, f.WaitLimit-time.Since(began).Truncate(time.Second)) // one limit covers both waits
	} else {
		changed, err = client.Change(ctx, change)
	}
	warn(env, changed.Value.Warning)
	return client, changed.Value, err
}

// run makes a change of the cache servers, waits for it if asked to, and prints the result.
func (f *changeFlags) run(ctx context.Context, env *environment, change admin.Change) error {
	if change.Name == "" && change.Verb != admin.CancelChange {
		return misusef("the name of the cache server is empty")
	}
	client, changed, err := f.request(ctx, env, change)
	if err != nil {
		return err
	}
	if changed.Summary != "" && !f.JSON {
		if _, err := fmt.Fprintln(env.stdout, display.Printable(changed.Summary)); err != nil {
			return err
		}
	}
	if f.Wait {
		final, err := client.AwaitChange(ctx, change, changed.Epoch, f.waiting(env))
		if err != nil {
			return err
		}
		warnOfStrays(env, final.Servers)
		changed.Epoch = final.Epoch
		if change.Name != "" {
			changed.State = string(adminclient.CacheServer(&final, change.Name).State)
		}
	}
	if f.JSON {
		return encodeJSON(env.stdout, changed)
	}
	_, err = fmt.Fprintf(env.stdout, "%s, epoch %d\n", describeChange(change, changed.State, f.Wait), changed.Epoch)
	return err
}

func warnOfStrays(env *environment, servers []admin.ServerProgress) {
	for _, s := range servers {
		if s.Strays > 0 {
			fmt.Fprintf(env.stderr, "ringside: warning: %s holds %d keys that it does not own, and they stay there: %s\n",
				display.Printable(s.Name), s.Strays, display.Printable(s.StrayNames))
		}
	}
}

// describeChange says what a change has done. state is the server's state afterwards.
func describeChange(change admin.Change, state string, waited bool) string {
	name := display.Printable(change.Name)
	switch {
	case change.Verb == admin.CancelChange && waited:
		return "the change is taken back"
	case change.Verb == admin.CancelChange:
		return "the change is being taken back"
	case change.Verb == admin.SetCache && change.Addr != "":
		return name + " is at " + display.Printable(change.Addr)
	case change.Verb == admin.SetCache:
		return name + " has plain_keys " + change.PlainKeys
	case change.Verb == admin.DrainCache && waited && state == string(topology.Draining):
		return name + " is drained, and can be removed"
	case change.Verb == admin.ClaimCache && !waited:
		return name + " is claimed"
	}
	return name + " is " + display.Printable(state)
}
