package config

import (
	"cmp"
	"fmt"
	"math"

	"ringside/internal/each"
	"ringside/internal/twempool"
	"ringside/sidecar/config/internal/section"
)

// checkTwemproxy gives the key twemproxy the defaults of that program, and checks it.
func (c *Config) checkTwemproxy(d *decoder) {
	pool := c.Redis.Twemproxy
	if pool == nil || d.failed["twemproxy"] {
		return
	}
	pool.Hash = cmp.Or(FoldName(pool.Hash), twempool.FNV)
	pool.Distribution = cmp.Or(FoldName(pool.Distribution), twempool.Ketama)
	checkChoice(d, "twemproxy.hash", pool.Hash, twempool.Hashes()...)
	checkChoice(d, "twemproxy.distribution", pool.Distribution, twempool.Ketama, twempool.Modula)
	if pool.HashTag != "" && len(pool.HashTag) != 2 {
		d.fault("twemproxy.hash_tag", `twemproxy.hash_tag must be two ASCII characters, such as "{}"`)
	}
	if len(pool.Servers) == 0 {
		d.fault("twemproxy", "twemproxy.servers is missing: `ringside init --from-twemproxy` writes it")
	}
	for i, db := range c.Databases {
		if path := fmt.Sprintf("databases[%d].number", i); db.Number == 0 && d.has(path) {
			d.fault(path, "%s makes database 0 whole, and twemproxy spreads it: remove one of the two", path)
		}
	}
	caches, names := unique{d, map[string]string{}}, unique{d, map[string]string{}}
	for i := range pool.Servers {
		path := fmt.Sprintf("twemproxy.servers[%d]", i)
		if d.failed[path] {
			continue
		}
		server := &pool.Servers[i]
		c.checkTwemproxyServer(d, path, server)
		caches.add(path+".cache", server.Cache, false)
		names.add(path+".name", server.Name, false)
	}
}

func (c *Config) checkTwemproxyServer(d *decoder, path string, s *section.TwemproxyServer) {
	s.Cache = FoldName(s.Cache)
	checkName(d, path+".cache", s.Cache)
	listed, found := each.Find(c.Caches, func(listed Cache) bool { return listed.Name == s.Cache })
	switch {
	case d.failed["caches"]:
	case !found:
		d.fault(path+".cache", "%s.cache is %q: it must be the name of one of the caches. After `ringside cache adopt`, "+
			"remove the key twemproxy", path, s.Cache)
	case listed.Weight == 0:
		d.fault(path+".cache", "%s.cache is %q, which has the weight 0 and could hold no keys: give it a weight", path, s.Cache)
	}
	if s.Name == "" {
		d.fault(path+".name", "%s.name is missing: it is the server's name in the pool, or else its host:port there", path)
	}
	if !d.has(path + ".weight") {
		s.Weight = 1
	}
	checkRange(d, path+".weight", s.Weight, 1, math.MaxInt32)
}
