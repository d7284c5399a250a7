package operator

import (
	"context"
	"time"

	"ringside/internal/check"
	"ringside/shard/origin"
	"ringside/sidecar/admin"
	"ringside/sidecar/config"
)

const (
	// A shard's server withholds a function; only a warning while no statement can fail for it.
	shardWithholds admin.ProblemKind = "shard_withholds"
	// Warning: with replica_reads, a replica is not used, so its primary runs the misses.
	shardReplica admin.ProblemKind = "shard_replica"
	// Warning: a sidecar's file has a published example secret, or another value that is probably a mistake.
	sidecarConfig admin.ProblemKind = "sidecar_config"
)

// tryFunctionsEvery is how long the callers of /status share the result of inspectFunctions.
const tryFunctionsEvery = 10 * time.Second

// inspectFunctions reports the features in use that lack a function of a shard's server.
func (o *Overseer) inspectFunctions() (f findings) {
	r := o.reporter
	t := r.Topology.Current()
	if len(t.Shards) == 0 {
		return f
	}
	use := func(shard string) check.Use {
		return check.Use{
			Shards: len(t.Shards), Follows: r.Config.Invalidation != "off", Results: len(t.Results().Tables) > 0,
			Replicas: len(r.Config.Shard(shard).Replicas) > 0,
		}
	}
	for _, fault := range r.Shards.inspector.Withheld(context.Background(), t, use) {
		p := admin.Problem{
			Kind: shardWithholds, Subject: fault.Shard, What: "shard " + fault.Shard + ": " + fault.Message, Cure: fault.Cure,
		}
		switch fault.Level {
		case check.Wrong:
			f.add(p)
		case check.Conditional:
			f.warn(p)
		}
	}
	return f
}

// replicaWarnings names the replicas that are meant to run misses, and do not.
func replicaWarnings(cfg *config.Config, pools []origin.PoolStats) (warnings []admin.Problem) {
	if cfg.Postgres == nil || !cfg.Postgres.ReplicaReads {
		return nil
	}
	for _, pool := range pools {
		for _, replica := range pool.Replicas {
			if replica.Fault == "" {
				continue
			}
			warnings = append(warnings, admin.Problem{
				Kind: shardReplica, Subject: replica.Name, What: replica.Name + " is not used: " + replica.Fault,
				Cure: "the primary runs the misses meanwhile, and later ones try the standby again; if this lasts, remove that " +
					"cause, or take the standby out of replicas",
			})
		}
	}
	return warnings
}

// configWarnings returns the warnings of a configuration for /status. They name no sidecar, so that those of a file
// which all sidecars share are merged.
func configWarnings(cfg *config.Config) (warnings []admin.Problem) {
	for _, text := range cfg.Warnings() {
		warnings = append(warnings, admin.Problem{
			Kind: sidecarConfig, What: text, Cure: "change that value; `ringside check-config` checks the file",
		})
	}
	return warnings
}
