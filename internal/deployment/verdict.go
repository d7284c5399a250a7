package deployment

// A dump or a snapshot holds the catalog, and with it the addresses of the original's servers. Nothing in its contents
// tells it from the cluster's own database after a restore, a failover or pg_upgrade. So the decision rests on the file,
// and on what the servers that the file names say. No other server is asked.

// evidence is what is known of a file and of its databases. An address is known if the topology or the catalog's record
// has it.
type evidence struct {
	served bool // the cluster's sidecars have used the database since it was last started, copied or loaded
	loaded bool // it was loaded from a dump, or made from a template, since they last did

	recorded bool // the catalog has a record of addresses, which older builds do not write
	member   bool // data_dir has a topology of this cluster

	newDatabase bool // the file has a shard at an address that is not known
	newCache    bool // likewise, a cache server
	knownCache  bool // it has a cache server at a known address
	newLabel    bool // its gossip.cluster is not the recorded one
	incomplete  bool // a sidecar would take some server's address from the topology

	sameProcess bool // one of the file's cache servers is a process that the topology names
	sidecarsRun bool // sidecars of the cluster are connected to one of them
	// sameMaster says that the file and the topology follow one master of Sentinels, whose address one of them lacks.
	sameMaster bool
}

// verdict says why a database counts as a copy.
type verdict int

const (
	noCopy verdict = iota
	otherCaches
	otherLabel
	originalRuns
	unlistedServers
)

// settled reports whether the database is the cluster's own, whatever the cache servers say. Pure.
func (e evidence) settled() bool {
	switch {
	case e.served:
		return true
	case e.member && !e.recorded: // an older build may have served this file
		return !e.newDatabase || e.knownCache
	case e.newDatabase, e.newCache:
		return false
	}
	return !e.loaded || e.member
}

// decide is pure.
func (e evidence) decide() verdict {
	inPlace := !e.newDatabase && !e.loaded
	switch {
	case e.settled(), inPlace && e.sameProcess:
		return noCopy
	case inPlace && e.sameMaster && !e.recorded: // as at a first start before the Sentinels: nothing is known to differ
		return noCopy
	case e.newCache && !e.knownCache && !e.sameProcess:
		return otherCaches
	case e.sidecarsRun:
		return originalRuns
	case e.newLabel:
		return otherLabel
	case e.incomplete && !e.sameProcess: // an address such as localhost:6379 is known, and proves nothing
		return unlistedServers
	}
	return noCopy
}
