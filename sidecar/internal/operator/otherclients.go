package operator

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"ringside/internal/each"
	"ringside/internal/redisinfo"
	"ringside/internal/wait"
	"ringside/resp"
	"ringside/sidecar/topology"
)

const (
	// ownClientPrefix begins the names of all lasting connections that sidecars use keys on.
	ownClientPrefix = "ringside"
	// briefConnection is how long a connection must last to count. A sidecar has some without a name for a moment.
	briefConnection = time.Second
	// namedClients bounds how many other clients a message names.
	namedClients = 8
)

// otherClient is a connection to database 0 of a cache server that is not ringside's.
type otherClient struct {
	server string
	redisinfo.Client
}

// usesKeys reports whether the client's last command had a key.
func (o otherClient) usesKeys() bool {
	info := resp.Lookup([]byte(o.Command))
	return info != nil && (info.First > 0 || info.Flags.Has(resp.FlagMovablekeys))
}

// isOtherClient reports whether a connection may be that of a proxy or an application: it has used keys of database 0,
// or has done nothing but log in. Monitoring does not count, nor do replicas, subscribers and tracking connections.
func isOtherClient(c redisinfo.Client) bool {
	if c.Database != 0 || strings.HasPrefix(c.Name, ownClientPrefix) || strings.ContainsAny(c.Flags, "MSPOt") {
		return false
	}
	unused := slices.Contains([]string{"NULL", "auth", "select"}, c.Command)
	return unused || otherClient{Client: c}.usesKeys()
}

// otherClients lists the lasting connections of other programs to the servers of t. With an error it returns those of
// the servers that have answered.
func (c *Caches) otherClients(ctx context.Context, t *topology.Topology) ([]otherClient, error) {
	first, err := c.listOtherClients(ctx, t)
	if len(first) == 0 {
		return nil, err
	}
	if err := wait.Sleep(ctx, briefConnection); err != nil {
		return nil, err
	}
	second, err := c.listOtherClients(ctx, t)
	return each.Filter(second, func(now otherClient) bool {
		same := func(before otherClient) bool { return before.server == now.server && before.ID == now.ID }
		return slices.ContainsFunc(first, same)
	}), err
}

func (c *Caches) listOtherClients(ctx context.Context, t *topology.Topology) ([]otherClient, error) {
	lists, errs := make([][]otherClient, len(t.Caches)), make([]error, len(t.Caches))
	each.Parallel(t.Caches, func(i int, server topology.Cache) {
		if !t.InUse(&server) {
			return
		}
		client := c.Servers.Open(c.ServerConfig(server), probeTimeout)
		defer client.Close()
		list, err := client.ClientList(ctx).Result()
		if err != nil {
			errs[i] = fmt.Errorf("cache server %s: %w", server.Name, err)
		}
		for _, one := range each.Filter(redisinfo.Clients(list), isOtherClient) {
			lists[i] = append(lists[i], otherClient{server: server.Name, Client: one})
		}
	})
	return slices.Concat(lists...), errors.Join(errs...)
}

func describeClients(clients []otherClient) string {
	texts := each.Map(clients[:min(len(clients), namedClients)], func(o otherClient) string {
		return fmt.Sprintf("%s on %s (last command %s, idle for %v)",
			strings.TrimSpace(o.Name+" "+o.Addr), o.server, strings.Replace(o.Command, "NULL", "none", 1), o.Idle)
	})
	if more := len(clients) - len(texts); more > 0 {
		texts = append(texts, fmt.Sprintf("and %d more", more))
	}
	return strings.Join(texts, ", ")
}

func otherClientsWarning(clients []otherClient) string {
	if len(clients) == 0 {
		return ""
	}
	return "other clients are connected to the cache servers, and will not find the keys that move: " +
		describeClients(clients)
}
