package doctor

import (
	"cmp"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"ringside/internal/each"
	"ringside/internal/pgcatalog"
	"ringside/sidecar/config"
)

// unknownHost stands for the address of a standby that its primary does not show.
const unknownHost = "HOST"

// judgeReplicaReads warns of a file that sends misses to replicas, and lists none.
func (f *facts) judgeReplicaReads(all *findings) {
	hasReplicas := slices.ContainsFunc(f.cfg.Shards, func(s config.Shard) bool { return len(s.Replicas) > 0 })
	if p := f.cfg.Postgres; p != nil && p.ReplicaReads && !hasReplicas {
		all.add(Warning, "replica_reads", "", "postgres.replica_reads has no effect, since no shard lists replicas").
			file("postgres", "replica_reads: false").remark("unless you list standbys as a shard's replicas")
	}
}

// judgeReplicaRole warns of replicas that serve nothing, because their role may not see which timeline they follow.
// Only the rights of the shard's own role are known.
func (f *facts) judgeReplicaRole(all *findings, db *database) {
	hasSameRole := func(dsn config.DSN) bool { return endpointOf("replicas", string(dsn)).role == db.at.role }
	if !db.ReadsAllStats && slices.ContainsFunc(f.cfg.Shard(db.name).Replicas, hasSameRole) {
		all.add(Warning, "replica_role", db.name, "replicas serve nothing, since their role may not see their timeline").
			grant("grant pg_read_all_stats to " + db.Role + ";")
	}
}

// proposeStandbys notes the standbys of a shard that the SQL port leaves idle, with the lines that would use them.
// A file with consistency: strict may list no replicas.
func (f *facts) proposeStandbys(all *findings, db *database) {
	if f.cfg.Postgres == nil || f.cfg.Consistency == "strict" || len(db.Standbys) == 0 {
		return
	}
	listed := len(f.cfg.Shard(db.name).Replicas) > 0
	if listed && f.cfg.Postgres.ReplicaReads {
		return
	}
	found := all.add(Note, "idle_standbys", db.name, "standbys could run the SELECTs that miss the cache",
		each.Map(db.Standbys, describeStandby)...)
	if !listed {
		dsns := each.Map(db.Standbys, func(s pgcatalog.Standby) string { return strconv.Quote(db.at.standbyDSN(s)) })
		found.file(db.entry, "replicas: ["+strings.Join(dsns, ", ")+"]").
			remark("with the address and the port at which sidecars reach each, and the password")
	}
	if !f.cfg.Postgres.ReplicaReads {
		found.file("postgres", "replica_reads: true")
	}
	if !listed && !db.ReadsAllStats {
		found.sql(superuser, "grant pg_read_all_stats to "+db.Role+";")
	}
}

func describeStandby(s pgcatalog.Standby) string {
	if s.Address == "" {
		return s.Name
	}
	return fmt.Sprintf("%s at %s", s.Name, s.Address)
}

// standbyDSN returns the endpoint's connection string with the host of a standby, and without a password. A primary
// does not know the port on which its standby listens, so that stays the same.
func (e endpoint) standbyDSN(s pgcatalog.Standby) string {
	address := net.JoinHostPort(cmp.Or(s.Address, unknownHost), strconv.Itoa(int(e.port)))
	dsn := url.URL{Scheme: "postgres", User: url.User(e.role), Host: address, Path: "/" + e.database}
	return dsn.String()
}
