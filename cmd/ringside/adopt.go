package main

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"ringside/internal/display"
	"ringside/sidecar/admin"
)

type cacheAdoptCmd struct {
	Flush  bool        `help:"Delete the misplaced keys instead of moving them."`
	Change changeFlags `embed:""`
}

// Run adopts the keys and waits for the end: only the sidecar that was asked knows the result.
func (c *cacheAdoptCmd) Run(ctx context.Context, env *environment) error {
	c.Change.Wait = true
	client, _, err := c.Change.request(ctx, env, admin.Change{Verb: admin.AdoptKeys, Flush: c.Flush})
	if err != nil {
		return err
	}
	result, err := client.AwaitAdoption(ctx, c.Change.waiting(env))
	if err != nil {
		return err
	}
	if c.Change.JSON {
		return errors.Join(encodeJSON(env.stdout, result), unadopted(result))
	}
	line := fmt.Sprintf("%d keys carried to their owners", result.Carried)
	switch {
	case c.Flush && result.Carried > 0: // from a pool of twemproxy
		line = fmt.Sprintf("%d keys deleted and %s", result.Deleted, line)
	case c.Flush:
		line = fmt.Sprintf("%d keys deleted", result.Deleted)
	case result.Deleted > 0:
		line += fmt.Sprintf(" and %d deleted that their owners had", result.Deleted)
	}
	_, err = fmt.Fprintf(env.stdout, "%s, of %d looked at\n", line, result.Seen)
	return errors.Join(err, unadopted(result))
}

// unadopted says which keys did not arrive.
func unadopted(a *admin.Adoption) error {
	if a.Fault != "" {
		return fmt.Errorf("not all keys were adopted, and none is lost: %s", display.Printable(a.Fault))
	}
	var left []string
	for _, s := range a.Left {
		left = append(left, fmt.Sprintf("%d on %s (%s)", s.Count, s.Server, s.Names))
	}
	if len(left) == 0 {
		return nil
	}
	return fmt.Errorf("keys that two servers have were left alone: %s. Delete the wrong one of each with redis-cli and run the "+
		"command again; --flush deletes the copies on the servers named here, and keeps those on the owners", display.Printable(strings.Join(left, "; ")))
}
