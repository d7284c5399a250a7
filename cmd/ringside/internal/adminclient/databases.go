package adminclient

import (
	"context"
	"fmt"
	"slices"

	"ringside/internal/display"
	"ringside/sidecar/admin"
)

// Databases returns where each database is, and how many keys each cache server has in it.
func (c *Client) Databases(ctx context.Context) (Answer[admin.DatabaseList], error) {
	return get[admin.DatabaseList](ctx, c, "/databases", nil)
}

// AwaitDatabases waits until no database is moving.
func (c *Client) AwaitDatabases(ctx context.Context, w Wait) error {
	_, err := c.awaitProgress(ctx, w, func(p *admin.Progress) (bool, error) {
		if !slices.ContainsFunc(p.Databases, func(d admin.Database) bool { return d.State == admin.DatabaseMoving }) {
			return true, nil
		}
		return false, stopped(p)
	})
	return err
}

// databaseRequest is the body of admin.MoveDatabase and admin.SpreadDatabase.
type databaseRequest struct {
	Number int    `json:"number"`
	To     string `json:"to,omitempty"`
	DryRun bool   `json:"dry_run,omitempty"`
}

func ofDatabase(change admin.Change) bool {
	return change.Verb == admin.MoveDatabase || change.Verb == admin.SpreadDatabase
}

// DatabaseIn returns where database n is according to p, which lists only the whole ones.
func DatabaseIn(p *admin.Progress, n int) admin.Database {
	if i := slices.IndexFunc(p.Databases, func(d admin.Database) bool { return d.Number == n }); i >= 0 {
		return p.Databases[i]
	}
	if n == 0 {
		return admin.Database{State: admin.DatabaseSpread}
	}
	return admin.Database{Number: n, State: admin.DatabaseUnused}
}

// databaseDone is changeDone for the move or the spreading of a database.
func databaseDone(p *admin.Progress, change admin.Change) (bool, error) {
	switch d := DatabaseIn(p, change.Database); {
	case d.Server != change.Name:
		return false, fmt.Errorf("the change was taken back, or another one was made: %s", display.Printable(d.String()))
	case d.State == admin.DatabaseMoving:
		return false, stopped(p)
	}
	// The next change is refused until this one has ended. It may be on its way back meanwhile.
	return !p.Changing && !p.Cancelling, nil
}

// databaseStays returns an error if a whole database stays on a server that a change drains or removes.
func databaseStays(p *admin.Progress, change admin.Change) error {
	if change.Verb != admin.DrainCache && change.Verb != admin.RemoveCache || change.LoseKeys {
		return nil
	}
	for _, d := range p.Databases {
		if d.Server == change.Name {
			return fmt.Errorf("database %d stays on %s: the change was taken back, or the new server has failed. "+
				"Run the command again", d.Number, display.Printable(d.Server))
		}
	}
	return nil
}
