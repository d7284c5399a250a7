package forecast

// The costs are in milliseconds of a server process. pg_stat_statements counts only the executor's time, which is the
// smaller part of a simple statement's.
const (
	// callCost is that of a statement's messages, its snapshot and the start of the executor.
	callCost = 0.05
	// simpleReadCost is that of a whole prepared read by key.
	simpleReadCost = 0.1
	// commitCost is that of ending a transaction that has written.
	commitCost = 0.1
	// connectionCost is that of a new server process, until it has filled its caches of the catalogs.
	connectionCost = 7
	// positionCost is that of asking the primary for its WAL position, before a standby runs a read.
	positionCost = 0.05

	// The statistics do not show whether a client prepares its statements, so plannedShare of the calls are taken to be
	// parsed and planned.
	plannedShare        = 0.6
	parseCostPerByte    = 0.0001
	planCostPerRelation = 0.1

	// These are the costs of ringside's trigger, in a statement that writes a cached table.
	triggerCostPerCall = 0.03
	triggerCostPerRow  = 0.002
)

// costOf returns the time of all calls of an entry, whose statement mentions so many relations.
func costOf(e Entry, relations int) float64 {
	parsing := parseCostPerByte * float64(len(e.Text))
	if e.Plans > 0 {
		return e.ExecTime + e.PlanTime + e.Plans*parsing + e.Calls*callCost
	}
	planning := planCostPerRelation * float64(relations)
	return e.ExecTime + e.Calls*(callCost+plannedShare*(parsing+planning))
}

// lastingSessions is how many sessions are taken for those of the application's own pools, which a sidecar needs too.
const lastingSessions = 20

// costOfConnecting returns the time that went into opening short-lived sessions, while the server had so many calls.
func costOfConnecting(sample *Sample, calls float64) float64 {
	return connectionCost * max(sessionsOf(sample, calls)-lastingSessions, 0)
}

// sessionsOf estimates how many sessions were opened while the server had so many calls.
func sessionsOf(sample *Sample, calls float64) float64 {
	// The server may have counted sessions for longer than calls. Unless it says for how long, its transactions give a
	// bound: a call makes at most two, since some drivers prepare it in one of its own.
	share := min(2*calls/max(sample.Transactions, 1), 1)
	if sample.SessionSeconds > 0 {
		share = sample.Seconds / sample.SessionSeconds
	}
	return min(sample.Sessions*share, calls)
}
