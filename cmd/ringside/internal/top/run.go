package top

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"ringside/cmd/ringside/internal/adminclient"
	"ringside/internal/wait"
)

// Options are the flags of ringside top.
type Options struct {
	All   bool          // also scrape the live sidecars that the first one knows
	Every time.Duration // between two refreshes; must be positive
	Once  bool          // print one view and return
	JSON  bool          // print each view as one line of JSON
}

// Run shows views of the client's sidecar. With Once or JSON it prints them to out. Otherwise it draws on the terminal
// of the process until ctx ends or the user presses q.
func Run(ctx context.Context, client *adminclient.Client, o Options, out io.Writer) error {
	c := newCollector(client, o.All)
	// The first scrape is the baseline of the rates. If it fails, the address or the token is probably wrong.
	first, err := c.collect(ctx)
	if err != nil {
		return err
	}
	if o.Once || o.JSON {
		return printViews(ctx, c, o, out)
	}
	return drawViews(ctx, c, o.Every, first)
}

// printViews is the mode for scripts, in which a failed refresh is an error.
func printViews(ctx context.Context, c *collector, o Options, out io.Writer) error {
	for wait.Sleep(ctx, o.Every) == nil {
		v, err := c.collect(ctx)
		if err != nil {
			return err
		}
		if o.JSON {
			err = json.NewEncoder(out).Encode(v)
		} else {
			_, err = fmt.Fprintln(out, strings.Join(v.lines(), "\n"))
		}
		if err != nil || o.Once {
			return err
		}
	}
	return errors.New("interrupted")
}

// drawViews is the interactive mode, in which a failed refresh is shown for one interval. Both q and Ctrl-C are
// regular ways to end it, so neither is an error.
func drawViews(ctx context.Context, c *collector, every time.Duration, latest view) error {
	s, err := openScreen(os.Stdin, os.Stdout)
	if err != nil {
		return fmt.Errorf("%w: use --once or --json", err)
	}
	defer s.close()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go s.awaitQuit(cancel) // a read from a terminal cannot be interrupted, so this may last until the process exits

	host := c.client.Host()
	show := func(v view) bool {
		now := time.Now().Format(time.TimeOnly)
		s.draw(fmt.Sprintf("ringside top   %s   %s   every %v, q ends it", host, now, every), v.lines())
		return wait.Sleep(ctx, every) == nil
	}
	for show(latest) {
		v, err := c.collect(ctx)
		if err == nil {
			latest = v
		} else if ctx.Err() == nil && !show(view{Sidecars: []sidecarRow{{Name: host, Fault: err.Error()}}}) {
			break
		}
	}
	return nil
}
