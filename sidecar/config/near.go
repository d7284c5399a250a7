package config

import (
	"fmt"
	"strings"
	"time"

	"ringside/internal/nearcache"
)

// NearPrefix asks that GET of the plain keys with a prefix be answered from the sidecars' memory.
type NearPrefix struct {
	Prefix string        `yaml:"prefix"`
	Lease  time.Duration `yaml:"lease"`
}

// NearSettings returns the keyspaces and prefixes that the file wants near. Each counts until the cluster has a record
// of it.
func (c *Config) NearSettings() []nearcache.Setting {
	var all []nearcache.Setting
	for _, k := range c.Keyspaces {
		if k.Near != 0 {
			all = append(all, nearcache.Setting{Keys: nearcache.Keys{Keyspace: k.Name}, Lease: k.Near})
		}
	}
	for _, p := range c.NearPrefixes {
		all = append(all, nearcache.Setting{Keys: nearcache.Keys{Prefix: p.Prefix}, Lease: p.Lease})
	}
	return all
}

func (c *Config) checkNear(d *decoder) {
	checkLease := func(path string, lease time.Duration) {
		if err := nearcache.CheckLease(lease, c.ViewTTL); err != nil && !d.failed["view_ttl"] {
			d.fault(path, "%s %v", path, err)
		}
	}
	for i, k := range c.Keyspaces {
		if k.Near != 0 {
			checkLease(fmt.Sprintf("keyspaces[%d].near", i), k.Near)
		}
	}
	prefixes := unique{d, map[string]string{}}
	for i, p := range c.NearPrefixes {
		path := fmt.Sprintf("near_prefixes[%d]", i)
		if err := nearcache.CheckPrefix(p.Prefix); err != nil {
			d.fault(path+".prefix", "%s.prefix %v", path, err)
		}
		for _, k := range c.Keyspaces {
			if p.Prefix != "" && (p.Prefix == k.Pattern || strings.HasPrefix(k.Pattern, p.Prefix+"{")) {
				d.fault(path+".prefix", "%s.prefix %q stands for rows of keyspace %s, and a prefix covers only plain keys: "+
					"give the keyspace near: %v instead", path, p.Prefix, k.Name, p.Lease)
			}
		}
		prefixes.add(path+".prefix", p.Prefix, false)
		checkLease(path+".lease", p.Lease)
	}
	if len(c.NearSettings()) > nearcache.MaxSettings {
		d.fault("near_prefixes", "at most %d keyspaces and prefixes can be near", nearcache.MaxSettings)
	}
	checkChoice(d, "near_writes", c.NearWrites, "wait", "nowait")
	checkChoice(d, "near_scripts", c.NearScripts, "all", "named")
	checkRange(d, "limits.near_memory", c.Limits.NearMemory, mib, 16*gib)
}
