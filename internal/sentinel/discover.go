package sentinel

import (
	"context"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"
)

const (
	// helloChannel is where Sentinels announce themselves on each server that they watch, every two seconds.
	helloChannel = "__sentinel__:hello"
	helloWait    = 5 * time.Second
)

// Discover returns the Master and the Addrs of the Sentinels that watch a server. It reports false if none does, or the
// server does not tell. It waits for their announcements, which takes up to two seconds, only if there are any.
func Discover(ctx context.Context, server *redis.Client) (g Group, watched bool) {
	subscribers := int(server.PubSubNumSub(ctx, helloChannel).Val()[helloChannel])
	if subscribers == 0 {
		return g, false
	}
	subscription := server.Subscribe(ctx, helloChannel)
	defer subscription.Close()
	ctx, cancel := context.WithTimeout(ctx, helloWait)
	defer cancel()
	for len(g.Addrs) < subscribers {
		message, err := subscription.ReceiveMessage(ctx)
		if err != nil {
			break
		}
		g.noteHello(message.Payload)
	}
	slices.Sort(g.Addrs)
	return g, len(g.Addrs) > 0
}

// noteHello adds the Sentinel of an announcement, unless that has the primary under another name than the first had.
// Its fields are the Sentinel's ip, port, id and epoch, and the primary's name, ip, port and config-epoch.
func (g *Group) noteHello(text string) {
	fields := strings.Split(text, ",")
	if len(fields) != 8 || fields[4] == "" || g.Master != "" && g.Master != fields[4] {
		return
	}
	if addr := net.JoinHostPort(fields[0], fields[1]); !slices.Contains(g.Addrs, addr) {
		g.Master, g.Addrs = fields[4], append(g.Addrs, addr)
	}
}
