//go:build !race

package cache

import "ringside/internal/enrolment"

// The keyed column of the first table in the model of tokenmodel_test.go.

const modelColumn = "owner"

// Sets of tokens.
const (
	valueTokens = 1<<firstValue | 1<<secondValue
	keyedTokens = 1<<bulkToken | valueTokens
)

// tokensOf returns those that a keying gives the first table, as a set.
func tokensOf(k enrolment.Keying) (tokens uint8) {
	if !k.Only {
		tokens = 1 << firstTable
	}
	if k.Columns == modelColumn {
		tokens |= keyedTokens
	}
	return tokens
}

// tokensRead returns the tokens that a reader at an epoch needs by a snapshot, besides that of the catalogs. With none,
// it bypasses the cache.
func (m *tokenModel) tokensRead(c catalogSnapshot, epoch uint8) uint8 {
	if c.table == secondTable {
		return 1 << secondTable
	}
	keyed := tokensOf(m.epochs[epoch].Keyed)
	usable := keyed & c.reports[0] & c.reports[1]
	switch m.without {
	case ruleKeyedByRecord:
		usable = c.reports[0] & c.reports[1]
	case ruleKeyedByTrigger:
		usable = keyed
	case ruleKeyedOnEachShard:
		usable = keyed & c.reports[0]
	}
	switch {
	case usable&m.values == 0:
		return usable & (1 << firstTable)
	case !m.keeps(ruleBulkInStamps):
		return m.values
	case !m.keeps(ruleEveryValue):
		return 1<<bulkToken | 1<<firstValue
	default:
		return 1<<bulkToken | m.values
	}
}

// tokensWritten returns those that a writer ends if the triggers report all.
func (m *tokenModel) tokensWritten(kind writerKind, columnMissing bool) uint8 {
	own, values := uint8(1)<<kind.token, kind.oldValue|kind.newValue
	if kind.token != firstTable {
		return own
	}
	switch m.without {
	case ruleOldValue:
		values = kind.newValue
	case ruleNewValue:
		values = kind.oldValue
	case ruleUnchangedValue:
		values = kind.oldValue ^ kind.newValue
	case ruleOwnTokenToo:
		own = 0
	}
	inBulk := kind.bulk || columnMissing
	switch {
	case m.values == 0, !kind.fenced && !m.keeps(ruleValuesInLog), inBulk && !m.keeps(ruleEndBulk):
		return own
	case inBulk:
		return own | 1<<bulkToken
	default:
		return own | values
	}
}

// tokensReported returns those of tokensWritten that the triggers of all of some shards report now.
func (z *tokenSearch) tokensReported(kind writerKind, shards uint8) uint8 {
	tokens := z.tokensWritten(kind, z.now.columnMissing)
	for i := range members(shards) {
		switch sh := z.now.shards[i]; {
		case kind.token != catalogToken && sh.trigger == 0:
			return 0
		case kind.token == firstTable:
			tokens &= sh.reports
		}
	}
	return tokens
}

// rekey replaces the trigger of one shard by one that reports other tokens. The supplier may have decided by any
// topology up to now.
func (z *tokenSearch) rekey() {
	const lastInstallation = 3
	s := &z.now
	for i, sh := range s.shards {
		locked := z.inTransaction(1<<i, true) && z.keeps(ruleRekeyUnderLock)
		if locked || sh.trigger == 0 || sh.trigger == lastInstallation {
			continue
		}
		for decided, record := range z.epochs[:s.published+1] {
			wanted := tokensOf(record.Reported)
			addsColumn := wanted&^sh.reports&valueTokens != 0
			refused := sh.reports&^wanted != 0 && decided != int(s.epoch) && z.keeps(ruleDropAtEpoch)
			if wanted != sh.reports && !refused {
				z.by(i, "the trigger of shard %d is replaced", func(n *tokenState) {
					n.shards[i].trigger, n.shards[i].reports = sh.trigger+1, wanted
					if addsColumn && z.keeps(ruleNewLineage) {
						n.shards[i].lineage = sh.trigger + 1
					}
				})
			}
		}
	}
}

// renameColumn is direct DDL that no sidecar has noticed yet. It takes the keyed column's name away, or gives it back.
func (z *tokenSearch) renameColumn() {
	if z.renames && !z.inTransaction(3, true) {
		z.step("the keyed column is renamed", func(n *tokenState) { n.columnMissing = !n.columnMissing })
	}
}
