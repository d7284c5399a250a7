package config

import (
	"fmt"
	"slices"
	"strings"

	"ringside/internal/each"
)

// Database makes one database whole in the first topology: all its keys live on one cache server.
type Database struct {
	Number int    `yaml:"number"` // 0 to 15
	Server string `yaml:"server"` // the name of one of Config.Caches
}

// maxDatabase is the highest number that SELECT takes.
const maxDatabase = 15

func (c *Config) checkDatabases(d *decoder) {
	servers := each.Map(c.Caches, func(s Cache) string { return s.Name })
	listed := map[int]string{} // number -> path of its first entry
	for i, db := range c.Databases {
		path := fmt.Sprintf("databases[%d]", i)
		if d.failed[path] {
			continue
		}
		number, server := path+".number", path+".server"
		if !d.has(number) {
			d.fault(number, "%s is missing", number)
		}
		checkRange(d, number, db.Number, 0, maxDatabase)
		if first, taken := listed[db.Number]; taken {
			d.fault(number, "%s %d is taken: %s has it, line %d", number, db.Number, first, d.found[first].line)
		} else if !d.failed[number] {
			listed[db.Number] = number
		}
		checkName(d, server, db.Server)
		switch {
		case slices.Contains(servers, db.Server) || d.failed["caches"]:
		case len(servers) == 0:
			d.fault(server, "%s is %q, but there are no caches: list that server under caches", server, db.Server)
		default:
			d.fault(server, "%s is %q: it must be one of the caches: %s", server, db.Server, strings.Join(servers, ", "))
		}
	}
}
