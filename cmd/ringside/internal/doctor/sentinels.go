package doctor

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"

	"ringside/internal/deployment"
	"ringside/internal/display"
	"ringside/internal/each"
	"ringside/internal/sentinel"
	"ringside/sidecar/topology"
)

// sentinels is what is known of the Sentinels of a cache server.
type sentinels struct {
	// answers are from those of the file; nil if it names none.
	answers []sentinel.Answer
	// unnamed are those that the file does not name: they watch the server, or its address leads to one of them.
	unnamed sentinel.Group
	// isSentinel says that the address leads to a Sentinel.
	isSentinel bool
}

// locate asks the Sentinels of the file, and takes the address that they name, as a sidecar would. It fails if the
// server has no address then.
func (c *cacheServer) locate(ctx context.Context, d *deployment.Deployment) error {
	group, watched := deployment.Sentinels(d.Config, c.Name, c.access.TLS)
	if !watched {
		return nil
	}
	c.sentinels.answers = group.Ask(ctx)
	latest, err := sentinel.Latest(c.sentinels.answers)
	if err == nil {
		c.Addr = latest.Addr
	}
	if c.Addr != topology.UnknownAddr(c.Name) {
		return nil
	}
	return err
}

// discoverSentinels looks for Sentinels that the file does not name. client leads to the server's address.
func (c *cacheServer) discoverSentinels(ctx context.Context, client *redis.Client) {
	s := &c.sentinels
	if s.answers != nil {
		return
	}
	if s.isSentinel = strings.Contains(c.facts.Unfit, "sentinel mode"); !s.isSentinel {
		s.unnamed, _ = sentinel.Discover(ctx, client)
		return
	}
	s.unnamed = sentinel.Group{
		Master: "NAME", Addrs: []string{c.Addr},
		Username: c.access.Username, Password: c.access.Password, TLS: c.access.TLS, Timeout: 5 * time.Second,
	}
	if masters, _ := s.unnamed.Masters(ctx, c.Addr); len(masters) == 1 { // otherwise the user has to choose
		s.unnamed.Master = masters[0]
		peers, _ := s.unnamed.Peers(ctx, c.Addr) // one address is enough for a start
		s.unnamed.Addrs = append(s.unnamed.Addrs, peers...)
	}
}

// judgeSentinels reports whether the server's address may lead to a cache server.
func (c *cacheServer) judgeSentinels(all *findings) bool {
	switch s := &c.sentinels; {
	case s.isSentinel:
		all.add(Fault, "sentinel", c.Name, "the address leads to a Sentinel").
			file(c.entry, sentinelLine(s.unnamed)).remark("in place of addr")
		return false
	case s.unnamed.Master != "":
		all.add(Warning, "sentinel", c.Name,
			"Sentinels watch it, and the sidecar does not follow their failovers unless the address does").
			file(c.entry, sentinelLine(s.unnamed)).remark("in place of addr, with their password if they have one")
	}
	c.judgeAnswers(all)
	return c.Addr != topology.UnknownAddr(c.Name)
}

func (c *cacheServer) judgeAnswers(all *findings) {
	var silent, dissent []string
	refused := false
	for _, a := range c.sentinels.answers {
		if a.Err != nil {
			silent = append(silent, display.OneLine(a.Err.Error()))
			refused = refused || errors.Is(a.Err, sentinel.ErrLogin)
		} else if a.Addr != c.Addr {
			dissent = append(dissent, a.Sentinel+" names "+a.Addr)
		}
	}
	if len(silent) > 0 {
		level, line, remark := Warning, `addrs: ["HOST:PORT"]`, "naming those that run, with the right master; or start them"
		if len(silent) == len(c.sentinels.answers) {
			level = Fault
		}
		if refused {
			line, remark = `password: "env:SENTINEL_PASSWORD"`, "with the right password in that variable"
		}
		all.add(level, "sentinel_down", c.Name, "Sentinels do not name the primary", silent...).
			file(c.entry+".sentinel", line).remark(remark)
	}
	if len(dissent) > 0 {
		all.add(Warning, "sentinel_differs", c.Name,
			"Sentinels with an older config-epoch name another primary; check that they reach each other", dissent...)
	}
}

// sentinelLine is the line of a file that names a group of Sentinels.
func sentinelLine(g sentinel.Group) string {
	addrs := each.Map(g.Addrs, strconv.Quote)
	return fmt.Sprintf("sentinel: { master: %q, addrs: [%s] }", g.Master, strings.Join(addrs, ", "))
}
