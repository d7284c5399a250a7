package peers

import (
	"encoding/base64"
	"fmt"
	"net"
	"slices"
	"strconv"
	"time"

	"ringside/membership"
	"ringside/sidecar/config"
	"ringside/sidecar/topology"
)

// gossipConfig extracts what gossip needs from a validated configuration.
func gossipConfig(cfg *config.Config, version, boot string) (membership.Config, error) {
	host, port, err := net.SplitHostPort(cfg.Gossip.Listen)
	if err != nil {
		return membership.Config{}, err
	}
	g := membership.DefaultConfig()
	g.Name, g.BindAddr, g.Join, g.Cluster = cfg.Name, host, cfg.Gossip.Join, cfg.Gossip.Cluster
	if g.BindPort, err = strconv.Atoi(port); err != nil {
		return g, err
	}
	if cfg.Catalog.DSN != "" {
		g.RequestAfter = 2 * time.Second // the catalog is read meanwhile
	}
	g.Advertise = cfg.Gossip.Advertise
	if g.Keys, err = DecodeKeys(cfg.Gossip.Keys); err != nil {
		return g, err
	}
	switch cfg.Gossip.Encryption {
	case "accept":
		g.Encryption = membership.AcceptEncrypted
	case "send":
		g.Encryption = membership.SendEncrypted
	}
	g.Meta = membership.Meta{
		Boot: boot, Version: version, Redis: cfg.Redis.Listen, Admin: cfg.Admin.Listen,
		NewestFormat: topology.NewestFormat, Keyspaces: keyspacesDigest(cfg.Set().Keyspaces()),
		Revision: revision, SQL: cfg.Postgres != nil,
	}
	return g, nil
}

// DecodeKeys decodes gossip.keys.
func DecodeKeys(secrets []config.Secret) ([][]byte, error) {
	var keys [][]byte
	for i, k := range secrets {
		key, err := base64.StdEncoding.DecodeString(string(k))
		if err != nil {
			return nil, fmt.Errorf("keys[%d] is not base64", i) // err would reveal part of the key
		}
		keys = append(keys, key)
	}
	return keys, nil
}

// HasSeeds reports whether gossip.join names another sidecar.
func HasSeeds(cfg *config.Config) bool {
	return slices.ContainsFunc(cfg.Gossip.Join, func(seed string) bool { return seed != cfg.Gossip.Listen })
}

// revision is this build's membership.Meta.Revision. From 1 on, a sidecar gives up no plain keys while more than half
// of the cache servers are down, and answers TopicSQL. From 2 on, it answers TopicShards, and keys cached results by
// the versions of their own relations. From 3 on, it answers TopicShards by packets too, gossips alerts, and relays
// its polls.
const revision = 3
