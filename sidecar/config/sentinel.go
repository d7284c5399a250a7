package config

import "fmt"

const sentinelPort = "26379"

// Sentinel says which Sentinels watch a cache server, and under which name.
type Sentinel struct {
	Master   string   `yaml:"master"`   // as in `sentinel monitor`
	Addrs    []string `yaml:"addrs"`    // host:port of each Sentinel; default port 26379
	Username string   `yaml:"username"` // the login of the Sentinels, not that of the server; default: none
	Password Secret   `yaml:"password"`
}

func (c *Cache) checkSentinel(d *decoder, entry string) {
	s, path := c.Sentinel, entry+".sentinel"
	if d.has(entry + ".addr") {
		d.fault(path, "%s has both addr and sentinel: remove addr, since the Sentinels know the address", entry)
	}
	if s.Master == "" {
		d.fault(path+".master", "%s.master is missing: give the name that `sentinel monitor` has", path)
	}
	if len(s.Addrs) == 0 {
		d.fault(path+".addrs", "%s.addrs is missing: list the Sentinels, as host:port", path)
	}
	addrs := unique{d, map[string]string{}}
	for i, addr := range s.Addrs {
		at := fmt.Sprintf("%s.addrs[%d]", path, i)
		s.Addrs[i] = withPort(addr, sentinelPort)
		if err := checkAddr(s.Addrs[i]); err != nil {
			d.fault(at, "%s %v", at, err)
		}
		addrs.add(at, s.Addrs[i], false)
	}
	checkLogin(d, path, s.Username, s.Password)
}
