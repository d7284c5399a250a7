package compat

import (
	"errors"
	"fmt"
	"testing"

	"ringside/internal/rig"
)

// useFormat2 is the part of the tour that a release of format 1 does not offer.
func (r *tour) useFormat2(t *testing.T) {
	r.post(t, "/cluster/upgrade", `{}`)
	r.post(t, "/shards/set", `{"name":"s2","max_connections":60}`)
	r.post(t, "/flush", `{"keyspace":"order"}`)
	r.claimAndAdopt(t)
	r.startAndCancelChange(t)
	r.moveDatabases(t)
	r.changeNear(t)
	r.changeTables(t)
	r.runBalancer(t)
}

// await waits until the list of a command, such as "table", has no work in progress.
func (r *tour) await(t *testing.T, command string) {
	r.cluster.change(t, r.build, r.sidecar, command, "list")
	settle(t, r.cluster.Sidecars...)
}

func (r *tour) claimAndAdopt(t *testing.T) {
	r.post(t, "/caches/set", `{"name":"c1","plain_keys":"keep"}`)
	r.post(t, "/caches/claim", `{"name":"c1"}`)
	r.post(t, "/caches/adopt", `{"flush":false}`)
	rig.Eventually(t, func() error {
		if !rig.Decode[struct{ Adoption struct{ Done bool } }](t, r.read(t, "/changes")).Adoption.Done {
			return errors.New("the adoption has not ended")
		}
		return nil
	})
}

// startAndCancelChange keeps the change from ending before its cancellation arrives.
func (r *tour) startAndCancelChange(t *testing.T) {
	r.whileLocked(t, "ringside.view", func() {
		r.postNow(t, "/caches/weight", `{"name":"c2","weight":2}`)
		r.postNow(t, "/caches/cancel", `{}`)
	})
	r.watchChange(t)
}

func (r *tour) moveDatabases(t *testing.T) {
	r.post(t, "/databases/move", `{"number":0,"to":"c1","dry_run":false}`)
	r.watchChange(t)
	r.post(t, "/databases/spread", `{"number":0,"dry_run":false}`)
	r.watchChange(t)
}

func (r *tour) changeNear(t *testing.T) {
	for _, name := range []string{"user", "near:"} {
		r.post(t, "/near", fmt.Sprintf(`{"name":%q,"lease":%q}`, name, nearLease))
	}
	r.await(t, "near")
	r.read(t, "/near")
	r.post(t, "/near", `{"name":"user","off":true}`)
}

// changeTables also uses the SQL endpoint, whose pools and metrics show only after that.
func (r *tour) changeTables(t *testing.T) {
	l := newLedger(t, r.cluster.shardDSNs)
	r.post(t, "/tables/reference", `{"tables":["plans"],"dry_run":false}`)
	r.await(t, "table")
	r.post(t, "/tables/shard", `{"table":"accounts","column":"id","dry_run":false}`)
	r.await(t, "table")
	l.write(t, r.sidecar)
	l.check(t, r.sidecar)
	r.read(t, "/pools")
	r.scrape(t)
	r.post(t, "/tables/detach", `{"table":"plans","dry_run":false}`)
	r.await(t, "table")
}

// runBalancer loads the shards until the balancer has measured them.
func (r *tour) runBalancer(t *testing.T) {
	r.post(t, "/balancer/on", `{}`)
	rig.Eventually(t, func() error {
		rows(2000, "balancer", 10).write(t, r.sidecar)
		if r.scrape(t); !r.metrics["ringside_balancer_load_ratio"] {
			return errors.New("the balancer has not measured the shards")
		}
		return nil
	})
	r.read(t, "/balancer")
	r.post(t, "/balancer/off", `{}`)
	r.awaitMoves(t)
}

// runDiagnoses notes the fields of the commands that exit with 1 when they find a fault, as on a busy machine they may.
func (r *tour) runDiagnoses(t *testing.T) {
	for _, args := range [][]string{
		{"status", "--json", "--admin", r.sidecar.Admin},
		{"doctor", "--json", "--config", r.sidecar.ConfigFile},
	} {
		got, prefix := r.build.run(t, nil, args...), args[0]+" --json "
		if addPaths(t, r.fields, prefix, got.Stdout); !r.fields[prefix+".summary"] {
			t.Errorf("%q: exit %d\n%s%s", args, got.Code, got.Stdout, got.Stderr)
		}
	}
}
