package proxy

// trend tells whether hardly any of the rows that are read are cached, as when the cache is empty or a whole table is gone through. Then asking for their
// entries first is in vain: whoever reads a row that is missed asks for it again, by the command that also takes the lease, and finds what is there by that one too.
// Some are asked for all the same, to see when it changes. Only when rows can be read without a limit: what is cached is there also for who would be refused a load.
type trend struct {
	missed uint32 // how many of late were not cached, of trendWhole
	turns  uint32
}

const (
	trendWhole = 1 << 16
	// trendOf is of how many rows, about, the share is.
	trendOf = 128
	// trendFrom is the share from which on rows are not asked for first: 31 of 32. Those few that are cached take the longer way then.
	trendFrom = trendWhole / 32 * 31
	// trendTries is one of how many commands asks all the same. Few, since the pipeline of such a one is a round trip late.
	trendTries = 128
)

// saw notes whether a row that was asked for was missed.
func (t *trend) saw(missed bool) {
	if missed {
		t.missed += (trendWhole - t.missed) / trendOf
	} else {
		t.missed -= t.missed / trendOf
	}
}

// refused is told when a row could not be read: from now on entries are asked for first.
func (t *trend) refused() { t.missed = 0 }

// inVain reports whether a command should do without asking.
func (t *trend) inVain() bool {
	if t.missed < trendFrom {
		return false
	}
	t.turns++
	return t.turns%trendTries != 0
}
