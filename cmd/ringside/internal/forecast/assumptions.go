package forecast

// assumptions stand for what pg_stat_statements cannot show.
type assumptions struct {
	// skew is the exponent of Zipf's law, by which values are asked for. With 0 all would be equally popular.
	skew float64
	// busyShare is the part of the counted time into which the traffic falls.
	busyShare float64
	// regular says that writes are spaced evenly between the reads, so that each costs a miss. Otherwise they come at
	// random, and several may cost only one.
	regular bool
	// inputsRepeat says that lists, search terms and the bounds of timestamps repeat as a column's values do, and that
	// the most selective compared value decides the others. Otherwise the former never repeat, and the latter combine
	// freely.
	inputsRepeat bool
	// mixedIsStrict says that all reads of a role run above READ COMMITTED if some of its sessions have that default.
	mixedIsStrict bool
	// readsPerTransaction is the most that an explicit transaction has on average.
	readsPerTransaction float64
	// readsAfterWrite is how many reads follow a write in its transaction, and so go to the database.
	readsAfterWrite float64
	// writesPerCommit is how many statements a transaction has if it writes.
	writesPerCommit float64
	// tokenCost is the factor on what a commit that ends tokens costs. Its round trips cost more where a session
	// sleeps between them.
	tokenCost float64
	// remainder is the factor by which the statements that still reach the database get slower. They run more rarely,
	// and on shared sessions, so less of what they need is in the processor's caches.
	remainder float64
	// upkeep is the milliseconds that ringside's polls and its WAL reader cost the database each second, at any
	// traffic. The package comment says where the two values come from.
	upkeep float64
}

// mostReadsPerTransaction is the highest average of an application's explicit transactions that is allowed for.
const mostReadsPerTransaction = 20

// cautious gives the low end of the range.
func cautious() assumptions {
	return assumptions{
		skew: 0.5, busyShare: 1, regular: true, mixedIsStrict: true, readsPerTransaction: mostReadsPerTransaction,
		readsAfterWrite: 3, writesPerCommit: 1, tokenCost: 2.5, remainder: 1.15, upkeep: 19,
	}
}

// favourable gives the high end.
func favourable() assumptions {
	return assumptions{
		skew: 1.1, busyShare: 0.25, inputsRepeat: true, readsPerTransaction: 5, readsAfterWrite: 1, writesPerCommit: 3,
		tokenCost: 1, remainder: 1, upkeep: 8,
	}
}
