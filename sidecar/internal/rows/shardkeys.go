package rows

import "ringside/sidecar/topology"

// ShardKeys implements origin.ShardKeys by the records of the current topology.
type ShardKeys struct{ Topologies *topology.Holder }

// ShardKey returns the recorded column of a sharded table, once its rows can be on several shards.
func (s ShardKeys) ShardKey(table string) string {
	t := s.Topologies.Current()
	if t == nil || t.HomeOwnsAll() {
		return ""
	}
	if record := t.Table(table); record != nil {
		return record.Column
	}
	return ""
}

// Layout is the origin.Layout of the present topology.
type Layout ShardKeys

// Home returns the name of the home shard, or "" while there is no topology.
func (l Layout) Home() string {
	if t := l.Topologies.Current(); t != nil {
		return t.Home()
	}
	return ""
}

func (l Layout) JudgesCode(shard string) (judges, home bool) {
	t := l.Topologies.Current()
	return t != nil && t.Format() >= topology.Format3 && !t.HomeOwnsAll(), t != nil && t.Home() == shard
}

func (l Layout) HasSeveralShards() bool {
	t := l.Topologies.Current()
	return t != nil && len(t.Shards) > 1
}
