package bootstrap

import (
	"strings"
	"testing"

	"ringside/internal/deployment"
	"ringside/sidecar/topology"
)

// Guards P3: a sidecar without the catalog starts only with a topology of its own cluster that no restore has undone.
func TestWhichShardsCopyOfTheTopologyIsTaken(t *testing.T) {
	own, other := topology.NewID(), topology.NewID()
	found := func(id string, epoch uint64) *topology.Topology {
		first, err := topology.Found(id, []topology.Cache{{Name: "c1", Addr: "h:1", Weight: 1}}, []topology.Shard{
			{Name: "s1", DSN: "host=a", Weight: 1, MaxConnections: 8}, {Name: "s2", DSN: "host=b", Weight: 1, MaxConnections: 8},
		}, false)
		if err != nil {
			t.Fatal(err)
		}
		content := first.Content()
		content.Epoch = epoch
		later, err := topology.New(content)
		if err != nil {
			t.Fatal(err)
		}
		return later
	}
	running := func(name, id string, epoch uint64) shardCopy {
		return shardCopy{name, deployment.Database{Shard: name, Topology: found(id, epoch), Current: true}}
	}
	restarted, swapped := running("s2", own, 3), running("s2", own, 5)
	restarted.Current, swapped.name = false, "s1"
	for name, c := range map[string]struct {
		copies  []shardCopy
		marked  string // the cluster of the cache server
		epoch   uint64
		refusal string
	}{
		"one answers":             {[]shardCopy{{}, running("s2", own, 5)}, own, 5, ""},
		"no cache server answers": {[]shardCopy{{}, running("s2", own, 5)}, "", 5, ""},
		"one lags":                {[]shardCopy{running("s1", own, 4), running("s2", own, 5)}, own, 5, ""},
		"one was restored":        {[]shardCopy{running("s1", own, 5), restarted}, own, 5, ""},
		"only that one answers":   {[]shardCopy{{}, restarted}, own, 0, "old backups"},
		"and a removed one":       {[]shardCopy{running("s3", own, 2), restarted}, own, 0, "old backups"},
		"none answers":            {[]shardCopy{{}, {}}, own, 0, "no shard"},
		"a blank database":        {[]shardCopy{{name: "s1"}}, "", 0, "no shard"},
		"another shard":           {[]shardCopy{swapped}, own, 0, "its database is shard s2"},
		"two clusters":            {[]shardCopy{running("s1", other, 9), running("s2", own, 5)}, own, 0, "belongs to"},
		"another cluster's":       {[]shardCopy{running("s1", other, 9)}, own, 0, "the cache servers to another"},
	} {
		got, err := chooseCopy(c.copies, []topology.Marker{{Epoch: 1, Cluster: c.marked}})
		if c.refusal == "" && (err != nil || got.Epoch != c.epoch) ||
			c.refusal != "" && (err == nil || !strings.Contains(err.Error(), c.refusal)) {
			t.Errorf("%s: %v, %v", name, got, err)
		}
	}
}
