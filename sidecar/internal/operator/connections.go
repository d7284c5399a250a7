package operator

import (
	"cmp"
	"fmt"

	"ringside/internal/deployment"
	"ringside/internal/dial"
	"ringside/internal/each"
	"ringside/internal/pgpool"
	"ringside/membership"
	"ringside/sidecar/admin"
	"ringside/sidecar/topology"
)

const (
	// A sidecar has stopped polling a shard, and its SQL sessions still hold connection slots.
	sqlStranded admin.ProblemKind = "sql_stranded"
	// The last look-up of a server's name has failed.
	nameUnresolved admin.ProblemKind = "name_unresolved"
)

// connectionProblems reports the names of servers that do not resolve, and the sessions that silent sidecars hold.
func (r *Reporter) connectionProblems(t *topology.Topology) []admin.Problem {
	var all []admin.Problem
	if failures := dial.Failures(); len(failures) > 0 { // Hosts reads the files that DSNs name
		for _, host := range deployment.Hosts(r.Config, t) {
			if err := failures[host]; err != nil {
				all = append(all, nameProblem(host, err))
			}
		}
	}
	for _, sh := range t.Shards {
		clients, err := r.Fleet.Clients(sh.Name)
		if err != nil {
			continue // the fleet has yet to hear of the shard
		}
		for _, s := range clients.Stranded() {
			all = append(all, strandedProblem(sh.Name, sidecarAt(s.IP, r.Peers.Members()), s))
		}
	}
	return all
}

func nameProblem(host string, err error) admin.Problem {
	return admin.Problem{
		Kind: nameUnresolved, Subject: host, What: "the name " + host + " does not resolve", Detail: err.Error(),
		Cure: "correct the name or the name server; a sidecar that starts now cannot reach that server",
	}
}

func strandedProblem(shard, sidecar string, s pgpool.Stranded) admin.Problem {
	p := admin.Problem{
		Kind: sqlStranded, Subject: shard,
		What:   fmt.Sprintf("%s is silent and holds SQL sessions on shard %s", sidecar, shard),
		Detail: fmt.Sprintf("they take %d of the shard's connection slots", s.Sessions),
		Cure:   "resume or stop that sidecar; if its machine has vanished, the other sidecars end them within 40 s",
	}
	if !s.MayEnd {
		p.Cure = fmt.Sprintf("grant the roles of postgres.users to the role of the shard's dsn, so that sidecars may "+
			"end them; to end them at once, run `select pg_terminate_backend(pid) from pg_stat_activity where "+
			"datname = current_database() and client_addr = '%s'` there as a superuser, which also ends the "+
			"sessions of other programs and sidecars at that address", cmp.Or(s.IP, "ADDRESS"))
	}
	return p
}

// sidecarAt names the sidecar with an IP address, if only one has it.
func sidecarAt(ip string, members []membership.Member) string {
	onHost := each.Filter(members, func(m membership.Member) bool { return dial.Host(m.Addr) == ip })
	names := each.Map(onHost, func(m membership.Member) string { return m.Name })
	if len(names) == 1 {
		return "sidecar " + names[0]
	}
	return "a sidecar at " + cmp.Or(ip, "an unknown address")
}
