package proxy

import (
	"fmt"

	"ringside/resp"
)

// The reasons why a sidecar in front of many cache servers does not offer a command: see command.whyNot.
const (
	whyMonitor     = "showing every request would slow down all of them; see SLOWLOG and the admin address"
	whyOneServer   = "it is about the insides of one server: connect to that"
	whyNoReplicas  = "replication is a matter of each cache server: connect to that, see RING NODES"
	whyShared      = "it is for whoever runs the cache servers, which others use too"
	whyModules     = "modules are for whoever runs the cache servers"
	whyRingPlaces  = "keys lie where the ring places them; use DUMP and RESTORE"
	whyUsersInFile = "users are in the configuration file, as redis.password and redis.users"
	whyConfigFile  = "set a cache server's settings on that server, and the sidecar's in its file"
	whyOwnMemory   = "each cache server has a memory of its own: connect to that; MEMORY USAGE key is offered"
	whyScriptDebug = "debugging stops a server that others use too"
	whyLatency     = "the times of all requests are at /metrics of the admin address; " +
		"LATENCY LATEST, HISTORY, RESET and DOCTOR are offered"
)

// refuse is the handler of a command that is not offered.
func (w *worker) refuse(cl *client, c *command, _ resp.Command) bool {
	cl.refuse(w, notOffered(c))
	return true
}

// notOffered returns the refusal of a command.
func notOffered(c *command) error {
	text := fmt.Sprintf("ERR %s is not offered by ringside", spoken(c.info.Name))
	if c.whyNot != "" {
		text += ": " + c.whyNot
	}
	return resp.Refusal(text)
}

const errNumber = resp.Refusal("ERR value is not an integer or out of range")
