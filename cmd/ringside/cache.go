package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"ringside/sidecar/admin"
	"ringside/sidecar/topology"
)

type cacheCmd struct {
	Add    cacheAddCmd    `cmd:"" help:"Let a cache server join the ring."`
	Drain  cacheDrainCmd  `cmd:"" help:"Take all that a cache server owns from it, so that it can be removed."`
	Weight cacheWeightCmd `cmd:"" help:"Give a cache server another weight; 0 takes all that it owns from it."`
	Remove cacheRemoveCmd `cmd:"" help:"Forget a cache server that is drained, down, or has never joined."`
	Set    cacheSetCmd    `cmd:"" help:"Say what the failure of a cache server means for its plain keys."`
	Adopt  cacheAdoptCmd  `cmd:"" help:"Carry keys that lie on the wrong cache server, as after another proxy, to their owners."`
	Claim  cacheClaimCmd  `cmd:"" help:"Say that the server at a cache server's address is the right one, with what it holds."`
	Cancel cacheCancelCmd `cmd:"" help:"Take back the change of the cache servers that is being carried out."`
}

// Help is shown by ringside cache --help.
func (c *cacheCmd) Help() string {
	return `Changes need the token of the sidecar: RINGSIDE_TOKEN, or --token. Each returns once it is committed; with --wait, once it is carried out.

Example: ringside cache add c4 10.0.0.4:6379 --wait`
}

// changeFlags are the flags of every change.
type changeFlags struct {
	Admin     adminFlags    `embed:""`
	JSON      bool          `name:"json" help:"Print the answer as JSON."`
	Wait      bool          `help:"Return when the change is carried out, and show how far it is."`
	WaitLimit time.Duration `default:"1h" placeholder:"1h" help:"How long to wait at most; the change goes on by itself (default: 1h)."`
}

// client is whom a change is asked of, once its flags have been looked at.
func (f *changeFlags) client(env *environment) (*adminClient, error) {
	if f.Wait && f.WaitLimit <= 0 {
		return nil, misusef("--wait-limit is %v: it must be more than 0", f.WaitLimit)
	}
	return f.Admin.client(env)
}

type cacheAddCmd struct {
	Name      string      `arg:"" help:"Its name, which places it on the ring for good."`
	Addr      string      `arg:"" help:"host:port, as all sidecars reach it."`
	Weight    int64       `default:"1" placeholder:"1" help:"Its share of the ring is weight / sum of all weights (default: 1)."`
	Flush     bool        `xor:"keys" help:"Add it although it holds keys. They are deleted."`
	Adopt     bool        `xor:"keys" help:"Add it with the keys that it holds, and with weight 0, for ringside cache adopt."`
	PlainKeys string      `placeholder:"MODE" help:"auto, keep or disposable (default: plain_keys of the sidecar's configuration)."`
	Change    changeFlags `embed:""`
}

type cacheDrainCmd struct {
	Name   string      `arg:"" help:"Its name."`
	Change changeFlags `embed:""`
}

type cacheWeightCmd struct {
	Name   string      `arg:"" help:"Its name."`
	Weight int64       `arg:"" help:"Its new weight."`
	Change changeFlags `embed:""`
}

type cacheSetCmd struct {
	Name      string      `arg:"" help:"Its name."`
	PlainKeys string      `required:"" enum:"auto,keep,disposable" placeholder:"MODE" help:"keep: they give errors while it is away, and it is never emptied. disposable: the others take over. Or auto."`
	Change    changeFlags `embed:""`
}

type cacheClaimCmd struct {
	Name   string      `arg:"" help:"Its name."`
	Change changeFlags `embed:""`
}

type cacheCancelCmd struct {
	Change changeFlags `embed:""`
}

type cacheRemoveCmd struct {
	Name     string      `arg:"" help:"Its name."`
	LoseKeys bool        `help:"Forget it although it is away with plain keys. They are given up; nothing on it is deleted."`
	Change   changeFlags `embed:""`
}

// changeBody is what is asked for. It leaves out what was not given, so that sidecars of an older build take it.
type changeBody struct {
	Name      string `json:"name,omitempty"`
	Addr      string `json:"addr,omitempty"`
	Weight    *int64 `json:"weight,omitempty"`
	Flush     bool   `json:"flush,omitempty"`
	PlainKeys string `json:"plain_keys,omitempty"`
	Adopt     bool   `json:"adopt,omitempty"`
	LoseKeys  bool   `json:"lose_keys,omitempty"`
}

// Run adds the server.
func (c *cacheAddCmd) Run(ctx context.Context, env *environment) error {
	if c.PlainKeys != "" && !topology.Mode(c.PlainKeys).Valid() {
		return misusef("--plain-keys is %q: it must be auto, keep or disposable", c.PlainKeys)
	}
	if c.Adopt && c.Weight == 1 { // the default; the sidecar refuses any other weight
		c.Weight = 0
	}
	return c.Change.run(ctx, env, "add", changeBody{
		Name: c.Name, Addr: c.Addr, Weight: &c.Weight, Flush: c.Flush, Adopt: c.Adopt, PlainKeys: c.PlainKeys,
	})
}

// Run drains the server.
func (c *cacheDrainCmd) Run(ctx context.Context, env *environment) error {
	return c.Change.run(ctx, env, "drain", changeBody{Name: c.Name})
}

// Run gives the server its weight.
func (c *cacheWeightCmd) Run(ctx context.Context, env *environment) error {
	return c.Change.run(ctx, env, "weight", changeBody{Name: c.Name, Weight: &c.Weight})
}

// Run removes the server.
func (c *cacheRemoveCmd) Run(ctx context.Context, env *environment) error {
	return c.Change.run(ctx, env, "remove", changeBody{Name: c.Name, LoseKeys: c.LoseKeys})
}

// Run gives the server its mode.
func (c *cacheSetCmd) Run(ctx context.Context, env *environment) error {
	c.Change.Wait = false // it is carried out when it is committed
	return c.Change.run(ctx, env, "set", changeBody{Name: c.Name, PlainKeys: c.PlainKeys})
}

// Run claims the server.
func (c *cacheClaimCmd) Run(ctx context.Context, env *environment) error {
	return c.Change.run(ctx, env, "claim", changeBody{Name: c.Name})
}

// Run takes the change back.
func (c *cacheCancelCmd) Run(ctx context.Context, env *environment) error {
	return c.Change.run(ctx, env, "cancel", changeBody{})
}

// changedAnswer is the answer to a change.
type changedAnswer struct {
	Epoch   uint64 `json:"epoch"`
	State   string `json:"state"`
	Warning string `json:"warning,omitempty"`
}

// progressAnswer is what is needed of /changes.
type progressAnswer struct {
	Epoch    uint64                 `json:"epoch"`
	Changing bool                   `json:"changing"`
	Summary  string                 `json:"summary"`
	Servers  []admin.ServerProgress `json:"servers"`
	Lost     []admin.Loss           `json:"lost"`

	Handovers  []admin.HandoverProgress `json:"handovers"`
	Cancelling bool                     `json:"cancelling"`
	Adoption   *admin.Adoption          `json:"adoption"`
	Format     int                      `json:"format"` // 0: the sidecar is of a build that says none of the above
}

// gone is the state of a server that is not there.
const gone = "gone"

func (p *progressAnswer) server(name string) admin.ServerProgress {
	if i := slices.IndexFunc(p.Servers, func(s admin.ServerProgress) bool { return s.Name == name }); i >= 0 {
		return p.Servers[i]
	}
	return admin.ServerProgress{Name: name, State: gone}
}

// obstacle says why a change will not be carried out unless an operator does something.
func (p *progressAnswer) obstacle(verb string, want changeBody) error {
	const wayOut = "Mend that and it goes on by itself, or run `ringside cache cancel`"
	for _, h := range p.Handovers {
		if h.Stopped && !p.Cancelling && verb != "remove" {
			return fmt.Errorf("the change is stopped, and the keys stay where they are: %s. %s", printable(h.Fault), wayOut)
		}
	}
	switch s := p.server(want.Name); {
	case verb == "cancel", verb == "remove", verb == "claim":
	case p.Cancelling, verb == "weight" && p.Format > 0 && s.State != gone && int64(s.Weight) != *want.Weight:
		return errors.New("the change was taken back, or another one was made")
	case s.Refused && s.State == "joining":
		return fmt.Errorf("%s cannot join: %s. %s", printable(s.Name), printable(s.Fault), wayOut)
	case verb == "add" && s.State == "down" && !p.Changing && p.Format > 0:
		return fmt.Errorf("%s is down, and the others serve its share. It joins when it is back, or run "+
			"`ringside cache remove %[1]s`", printable(s.Name))
	}
	return nil
}

// lost says what was lost since an epoch, if anything was.
func (p *progressAnswer) lost(since uint64) error {
	var from []string
	for _, l := range p.Lost {
		if l.Epoch > since && l.Keys > 0 {
			return fmt.Errorf("%d plain keys from %s are lost: their new owner went down right after it had got them", l.Keys, printable(l.From))
		}
		if l.Epoch > since && !slices.Contains(from, l.From) {
			from = append(from, l.From)
		}
	}
	switch len(from) {
	case 0:
		return nil
	case 1:
		return fmt.Errorf("%s went down before all its plain keys were carried over: those are lost", printable(from[0]))
	}
	return fmt.Errorf("%s went down before all their plain keys were carried over: those are lost", printable(strings.Join(from, ", ")))
}

// post asks for a change.
func (f *changeFlags) post(ctx context.Context, env *environment, path string, body changeBody) (*adminClient, changedAnswer, error) {
	var changed changedAnswer
	client, err := f.client(env)
	if err != nil {
		return nil, changed, err
	}
	encoded, err := json.Marshal(body)
	if err != nil {
		return nil, changed, err
	}
	answer, err := client.post(ctx, path, encoded)
	if err == nil {
		err = decodeAnswer(path, answer, &changed)
	}
	if changed.Warning != "" {
		fmt.Fprintf(env.stderr, "ringside: warning: %s\n", printable(changed.Warning))
	}
	return client, changed, err
}

func (f *changeFlags) run(ctx context.Context, env *environment, verb string, want changeBody) error {
	if want.Name == "" && verb != "cancel" {
		return misusef("the name of the cache server is empty")
	}
	client, changed, err := f.post(ctx, env, "/caches/"+verb, want)
	if err == nil && f.Wait {
		changed, err = f.await(ctx, env, client, verb, want, changed)
	}
	if err != nil {
		return err
	}
	if f.JSON {
		answer, err := json.Marshal(changed)
		if err != nil {
			return err
		}
		return writeJSON(env.stdout, answer)
	}
	what := printable(want.Name) + " is " + printable(changed.State)
	switch {
	case verb == "cancel" && f.Wait:
		what = "the change is taken back"
	case verb == "cancel":
		what = "the change is being taken back"
	case verb == "set":
		what = printable(want.Name) + " has plain_keys " + want.PlainKeys
	case verb == "claim" && !f.Wait:
		what = printable(want.Name) + " is claimed"
	}
	_, err = fmt.Fprintf(env.stdout, "%s, epoch %d\n", what, changed.Epoch)
	return err
}

const (
	// askEvery is how often a change that is waited for is asked after.
	askEvery = 300 * time.Millisecond
	// deafFor is how long the sidecar may not answer meanwhile.
	deafFor = 30 * time.Second
)

// await waits until a change is carried out. The error says why it will not be, or not yet.
func (f *changeFlags) await(ctx context.Context, env *environment, client *adminClient, verb string, want changeBody, changed changedAnswer) (changedAnswer, error) {
	var last progressAnswer
	err := f.poll(ctx, env, client, func(p *progressAnswer) (bool, error) {
		if last = *p; p.Epoch < changed.Epoch { // not heard here yet
			return false, nil
		}
		s := p.server(want.Name)
		done, failed := outcome(verb, string(s.State), p.Changing)
		if failed != "" {
			if p.Format > 1 { // a cancel may be over between two polls
				failed += ", or the change was taken back"
			}
			return false, fmt.Errorf("%s is %s: %s", want.Name, s.State, failed)
		}
		if err := p.obstacle(verb, want); err != nil {
			return false, cmp.Or(p.lost(changed.Epoch), err)
		}
		if !done {
			return false, nil
		}
		return verb != "claim" || s.Well, p.lost(changed.Epoch)
	})
	for _, s := range last.Servers {
		if err == nil && s.Strays > 0 {
			fmt.Fprintf(env.stderr, "ringside: warning: %s holds %d keys that it does not own, and they stay there: %s\n", printable(s.Name), s.Strays, printable(s.StrayNames))
		}
	}
	if changed.Epoch = last.Epoch; want.Name != "" {
		changed.State = string(last.server(want.Name).State)
	}
	return changed, err
}

// poll shows how far a change is, until done says so or gives an error.
func (f *changeFlags) poll(ctx context.Context, env *environment, client *adminClient, done func(p *progressAnswer) (bool, error)) error {
	show := newProgressLine(env.stderr)
	defer show.end()
	began, heard := time.Now(), time.Now()
	for {
		var p progressAnswer
		err := client.decode(ctx, "/changes", &p)
		switch {
		case ctx.Err() != nil:
			return errors.New("interrupted; the change goes on by itself: /changes and the ring page say how far it is")
		case err != nil && time.Since(heard) > deafFor:
			return fmt.Errorf("the change was committed, but it is not known how far it is: %w", err)
		case err == nil:
			heard = time.Now()
			show.say(p.Summary)
			if over, err := done(&p); over || err != nil {
				return err
			}
		}
		if time.Since(began) > f.WaitLimit {
			return fmt.Errorf("not carried out within %v, and it goes on: %s", f.WaitLimit, printable(reason(p.Summary).String()))
		}
		timer := time.NewTimer(askEvery)
		select {
		case <-ctx.Done():
		case <-timer.C:
		}
		timer.Stop()
	}
}

// outcome decides whether a change is carried out, or why it cannot be any more.
func outcome(verb, state string, changing bool) (done bool, failed string) {
	switch {
	case verb == "cancel":
		return !changing, ""
	case verb == "remove":
		return state == gone, ""
	case state == gone && verb == "drain":
		return true, "" // drained and removed meanwhile
	case state == gone:
		return false, "somebody has removed it"
	case verb == "drain" && state != "draining":
		return false, "somebody has given it work again"
	case verb == "drain":
		return !changing, ""
	case state == "draining":
		return false, "somebody drains it"
	case verb == "add" || verb == "claim" || state == "joining":
		return state == "active" && !changing, ""
	}
	return !changing, ""
}
