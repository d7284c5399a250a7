package keys

import (
	"fmt"
	"strings"

	"ringside/internal/rig"
)

// changes is what the tests read of /changes.
type changes struct {
	Epoch     int  `json:"epoch"`
	Changing  bool `json:"changing"`
	Handovers []struct {
		From string `json:"from"`
		Step string `json:"step"`
		Done bool   `json:"done"`
	} `json:"handovers"`
	Servers []serverState `json:"servers"`
	Lost    []struct {
		From string `json:"from"`
	} `json:"lost"`
}

type serverState struct {
	Name       string `json:"name"`
	State      string `json:"state"`
	Well       bool   `json:"well"`
	Weight     int    `json:"weight"`
	Strays     int    `json:"keys_stray"`
	StrayNames string `json:"stray_names"`
}

func (c *cluster) changesAt(s *rig.Sidecar) changes {
	c.t.Helper()
	return rig.Decode[changes](c.t, s.Page("/changes"))
}

// server returns how a server is; its State is "gone" if the ring does not have it.
func (c changes) server(name string) serverState {
	for _, s := range c.Servers {
		if s.Name == name {
			return s
		}
	}
	return serverState{Name: name, State: "gone"}
}

// hasSwitched reports whether the new owners serve the keys of a source.
func (c changes) hasSwitched(from string) bool {
	for _, h := range c.Handovers {
		if h.From == from {
			return h.Step == "handed"
		}
	}
	return false
}

// ring shows the servers in one line, such as "c1 active 1, c2 draining 1".
func (c changes) ring() string {
	var parts []string
	for _, s := range c.Servers {
		parts = append(parts, fmt.Sprintf("%s %s %d", s.Name, s.State, s.Weight))
	}
	return strings.Join(parts, ", ")
}
