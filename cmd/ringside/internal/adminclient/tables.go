package adminclient

import (
	"context"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"

	"ringside/internal/display"
	"ringside/sidecar/admin"
)

// Tables returns how the rows of each table are placed.
func (c *Client) Tables(ctx context.Context) (Answer[admin.TableList], error) {
	return get[admin.TableList](ctx, c.extended(shardScanLimit), "/tables", nil)
}

// ShardTable begins to shard a table, or with want.DryRun says what that would do.
func (c *Client) ShardTable(ctx context.Context, want admin.TableRequest) (Answer[admin.TableChange], error) {
	return post[admin.TableChange](ctx, c.extended(shardScanLimit), "/tables/shard", want)
}

// ReferenceTable begins to make reference tables or to repair their copies, or with want.DryRun says what that would
// do.
func (c *Client) ReferenceTable(ctx context.Context, want admin.TableRequest) (Answer[admin.TableChange], error) {
	return post[admin.TableChange](ctx, c.extended(shardScanLimit), "/tables/reference", want)
}

// DetachTable begins to make a table a home table, or with want.DryRun says what that would do.
func (c *Client) DetachTable(ctx context.Context, want admin.TableRequest) (Answer[admin.TableChange], error) {
	return post[admin.TableChange](ctx, c.extended(shardScanLimit), "/tables/detach", want)
}

// Flush returns once no sidecar can serve a copy of the keyspace's rows that is older than the call.
func (c *Client) Flush(ctx context.Context, keyspace string) (Answer[admin.Changed], error) {
	return post[admin.Changed](ctx, c.extended(shardScanLimit), "/flush", map[string]string{"keyspace": keyspace})
}

// AwaitTable waits until the tables of a committed change are ready and of the given kind, and returns the change with
// them as they are then. The error means that the wait ended first, or that a table will not get there; the others have
// no work under way then.
func (c *Client) AwaitTable(
	ctx context.Context, change admin.TableChange, kind string, w Wait,
) (admin.TableChange, error) {
	tables := slices.Clone(change.All())
	what := "the change of table " + display.Printable(change.Table.Name)
	if len(tables) > 1 {
		what = fmt.Sprintf("the change of %d tables", len(tables))
	}
	_, err := c.awaitTables(ctx, change.Epoch, w, what, func(all []admin.Table) (bool, error) {
		for i := range tables {
			tables[i] = listed(all, tables[i].Name)
		}
		// The sidecars work in the order of the list, so its first table says what all wait for.
		if i := slices.IndexFunc(all, func(t admin.Table) bool {
			return underWay(t) && slices.ContainsFunc(tables, func(own admin.Table) bool { return own.Name == t.Name })
		}); i >= 0 {
			w.Progress(TableProgress(all[i]))
			return false, nil
		}
		w.Progress(TableProgress(tables[0]))
		for _, table := range tables {
			if err := tableMissed(table, kind); err != nil {
				return false, err
			}
		}
		return true, nil
	})
	if change.Table = tables[0]; len(tables) > 1 {
		change.Tables = tables
	}
	return change, err
}

// AwaitTables waits until no table has work under way, and returns the last list.
func (c *Client) AwaitTables(ctx context.Context, w Wait) (Answer[admin.TableList], error) {
	return c.awaitTables(ctx, 0, w, "the work on tables", func(all []admin.Table) (bool, error) {
		var busy []string
		for _, t := range all {
			if underWay(t) {
				busy = append(busy, TableProgress(t))
			} else if t.Cache != nil && t.Cache.Waiting != "" {
				busy = append(busy, fmt.Sprintf("table %s waits for %s", t.Name, t.Cache.Waiting))
			}
		}
		w.Progress(strings.Join(busy, "; "))
		return len(busy) == 0, nil
	})
}

// tableWait is how long a sidecar may hold back the answer to /tables?wait. Older ones answer at once.
const tableWait = 5 * time.Second

// awaitTables polls /tables until done ends the wait. what names the work in errors.
//
// It takes no list from a sidecar that is behind epoch, as one that has just restarted may be: that list would show the
// table as it was before the change.
func (c *Client) awaitTables(
	ctx context.Context, epoch uint64, w Wait, what string, done func([]admin.Table) (bool, error),
) (last Answer[admin.TableList], err error) {
	deadline := time.Now().Add(w.Limit)
	err = poller[admin.TableList]{
		fetch: func(ctx context.Context) (Answer[admin.TableList], error) {
			if err := c.requireEpoch(ctx, epoch); err != nil {
				return Answer[admin.TableList]{}, err
			}
			if time.Until(deadline) < tableWait {
				return c.Tables(ctx)
			}
			return get[admin.TableList](ctx, c.extended(shardScanLimit), "/tables", url.Values{"wait": {"1"}})
		},
		done: func(a Answer[admin.TableList]) (bool, error) {
			last = a
			return done(a.Value.Tables)
		},
		interrupted: fmt.Errorf("interrupted; %s goes on by itself: ringside table list", what),
		unreachable: func(cause error) error { return fmt.Errorf("it is not known how far %s is: %w", what, cause) },
		expired: func(admin.TableList) error {
			return fmt.Errorf("%s has not ended within %v, and goes on: ringside table list", what, w.Limit)
		},
	}.run(ctx, c, w)
	return last, err
}

// requireEpoch fails if the sidecar's topology is older than epoch.
func (c *Client) requireEpoch(ctx context.Context, epoch uint64) error {
	if epoch == 0 {
		return nil
	}
	p, err := c.Progress(ctx)
	if err == nil && p.Value.Epoch < epoch {
		return fmt.Errorf("%s is at epoch %d, and the change has epoch %d", c.Host(), p.Value.Epoch, epoch)
	}
	return err
}

// listed returns the table of that name. A table that the list leaves out is a home table.
func listed(all []admin.Table, name string) admin.Table {
	if i := slices.IndexFunc(all, func(t admin.Table) bool { return t.Name == name }); i >= 0 {
		return all[i]
	}
	return admin.Table{Name: name, Kind: admin.TableHome, State: admin.TableReady, Keyspaces: []string{}}
}

func underWay(t admin.Table) bool {
	return t.State != admin.TableReady && t.State != admin.TableUnguarded && t.State != admin.TableIncomplete
}

// tableMissed returns an error unless a table without work under way is ready and of the given kind.
func tableMissed(t admin.Table, kind string) error {
	name, problem := display.Printable(t.Name), display.Printable(display.OneLine(t.Problem))
	switch {
	case t.State == admin.TableReady && t.Kind == kind:
		return nil
	case t.Problem == "":
		return fmt.Errorf("table %s has ended as %s and %s: another command has changed it meanwhile",
			name, display.Printable(t.Kind), display.Printable(t.State))
	case kind == admin.TableSharded:
		return fmt.Errorf("sharding table %s was cancelled: %s", name, problem)
	case kind == admin.TableReference:
		return fmt.Errorf("copying table %s was cancelled: %s", name, problem)
	case t.Kind == admin.TableReference:
		return fmt.Errorf("table %s stays a reference table: %s", name, problem)
	}
	return fmt.Errorf("table %s stays sharded: %s", name, problem)
}

// TableProgress says in one line how far the work on a table is, and what it waits for.
func TableProgress(t admin.Table) string {
	text := fmt.Sprintf("table %s is %s", t.Name, t.State)
	if t.State == admin.TableDistributing {
		text += fmt.Sprintf(": %d of about %d rows copied", t.Copied, max(t.ToCopy, t.Copied))
	}
	if t.Problem != "" && underWay(t) {
		text += " (" + t.Problem + ")"
	}
	return text
}
