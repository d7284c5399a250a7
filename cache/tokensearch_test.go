//go:build !race

package cache

import (
	"slices"
	"testing"
	"time"

	"ringside/internal/rig"
	"ringside/internal/tabletoken"
	"ringside/sidecar/topology"
)

// The searches of the model in tokenmodel_test.go.

// A tokenRule is a rule of the protocol that a search can leave out.
type tokenRule string

const (
	ruleTokensFirst     tokenRule = "tokens are fetched before the query takes its snapshot"
	ruleRandom          tokenRule = "a new token equals no earlier one"
	ruleMakeToken       tokenRule = "a reader makes a token that is absent"
	ruleNoStampOfPoison tokenRule = "poison is no stamp"
	ruleWaiterCompares  tokenRule = "a waiter compares the stamps with its own tokens"
	rulePoison          tokenRule = "writers poison"
	ruleClean           tokenRule = "writers clean"
	rulePoisonIsASet    tokenRule = "a clean leaves the poison of others"
	ruleFlushInKey      tokenRule = "the key has the last flush"

	ruleOutbox             tokenRule = "a token that cannot be ended goes to the outbox"
	ruleWithhold           tokenRule = "readers bypass while an outbox has a token"
	ruleOutboxHold         tokenRule = "its writer outlasts earlier confirmations"
	ruleWorkerCleans       tokenRule = "the worker cleans"
	ruleWorkerRemovesSeen  tokenRule = "the worker removes only the rows that it has seen"
	ruleOutboxOfEachBranch tokenRule = "each branch has its own row in an outbox"
	ruleLateOutbox         tokenRule = "a failed clean also withholds the token from the rows' new shard"

	ruleCutOver       tokenRule = "a token in the outbox holds up a cut-over"
	ruleNoShardInName tokenRule = "all shards share a token"
	ruleNoCarry       tokenRule = "a token is never carried"
	ruleViewsAgree    tokenRule = "the views of all shards of a query name one entry"
	ruleFence         tokenRule = "a writer holds the view until its commit"
	ruleWaitFrozen    tokenRule = "a writer waits while the entry is frozen"

	ruleCatalogInStamps    tokenRule = "a result is stamped with the catalogs' token"
	ruleSnapshotAfterToken tokenRule = "a snapshot is read after its token"
	ruleSnapshotOfToken    tokenRule = "a snapshot counts only while its token stands"
	ruleStampInKey         tokenRule = "the key has the snapshot's stamp"
	ruleHomeShard          tokenRule = "every reader heeds the home shard"
	ruleWhateverTopology   tokenRule = "a token is ended whatever the writer's topology says"

	ruleSoundTrigger     tokenRule = "readers need a sound trigger"
	ruleViewsAtSince     tokenRule = "readers wait until the views are at the record's epoch"
	ruleDropAtEpoch      tokenRule = "the trigger is dropped only at the epoch that says so"
	ruleSnapshotOfSince  tokenRule = "a snapshot counts only for the records under which it was read"
	ruleSnapshotOfShards tokenRule = "a snapshot counts only for the shards that it has read"
	ruleTriggerInStamp   tokenRule = "the stamp tells one installation of the trigger from another"

	ruleNearWait    tokenRule = "writers wait for one lease"
	ruleNearGuard   tokenRule = "a slow writer takes its wait from a new view"
	ruleNearLease   tokenRule = "a near token counts only within the lease"
	ruleNearDrop    tokenRule = "a push drops a near token"
	ruleNearFlush   tokenRule = "so does the end of the connection"
	ruleNearByView  tokenRule = "a near token counts only while the view names its entry"
	ruleWorkerWaits tokenRule = "the worker waits for one lease"
)

// A recordChange is what a command or the reconciler does to a topology.
type recordChange func(*topology.Topology) (*topology.Topology, error)

const modelTable = "public.t"

func cacheTable(near time.Duration) recordChange {
	return func(t *topology.Topology) (*topology.Topology, error) {
		return topology.CacheTables(t, near, modelTable)
	}
}

func uncacheTable(t *topology.Topology) (*topology.Topology, error) {
	return topology.UncacheTables(t, modelTable)
}

func pauseTable(t *topology.Topology) (*topology.Topology, error) {
	return topology.PauseTables(t, time.Time{}, func(int) time.Duration { return 0 }, modelTable)
}

func resumeTable(t *topology.Topology) (*topology.Topology, error) {
	return topology.ResumeTables(t, time.Time{})
}

// recordsAfter returns the table's record in a new topology, and after each of the changes.
func recordsAfter(t *testing.T, changes ...recordChange) []topology.CachedTable {
	t.Helper()
	now, err := topology.Found("0123456789abcdef0123456789abcdef",
		[]topology.Cache{{Name: "c1", Addr: "127.0.0.1:1", Weight: 1, RunID: "r1", Gen: 1}}, nil, false)
	rig.Must(t, err)
	records := []topology.CachedTable{{}}
	for _, change := range changes {
		now, err = change(now)
		rig.Must(t, err)
		records = append(records, now.Token(tabletoken.Of(modelTable)))
	}
	return records
}

// tokenSpaces returns the spaces of `make test-faults`, and the larger ones.
func tokenSpaces(t *testing.T) (small, large map[string]tokenModel) {
	type option = func(m *tokenModel)
	const lease = time.Millisecond
	drained, down := newModel(t, false), newModel(t, true)
	settle := topology.SettleResults
	space := func(options ...option) tokenModel {
		m := tokenModel{readers: 2, ring: drained, epochs: recordsAfter(t, cacheTable(0))[1:]}
		for _, o := range options {
			o(&m)
		}
		return m
	}
	by := func(writers ...writerKind) option {
		return func(m *tokenModel) { m.writers, m.loads = writers, m.loads || writers[0].token == catalogToken }
	}
	losses := func(n uint8) option { return func(m *tokenModel) { m.losses = n } }
	moves := func(n uint8) option { return func(m *tokenModel) { m.moves = n } }
	readers := func(n int) option { return func(m *tokenModel) { m.readers = n } }
	reads := func(shards uint8) option { return func(m *tokenModel) { m.reads = shards } }
	ring := func(shards uint8) option { return func(m *tokenModel) { m.changing = shards } }
	epochs := func(skip int, changes ...recordChange) option {
		return func(m *tokenModel) {
			m.epochs = recordsAfter(t, changes...)[skip:]
			m.loads = m.loads || len(m.epochs) > 1
		}
	}
	goesDown := func(m *tokenModel) { m.ring = down }
	outbox := func(m *tokenModel) { m.unreachable = true }
	newShard := func(m *tokenModel) { m.newShard, m.loads = true, true }
	slowLink := func(m *tokenModel) { m.slowLink = true }
	nearCatalog := func(m *tokenModel) { m.near = catalogToken }
	var (
		one, two   = by(sidecarWriter), by(sidecarWriter, sidecarWriter)
		twoPhases  = func(m *tokenModel) { m.writers, m.reads = []writerKind{twoPhaseWriter}, 3 }
		newView    = by(replaceView, sidecarWriter.of(secondTable))
		near       = epochs(2, cacheTable(lease), settle)
		nearOn     = epochs(1, cacheTable(0), cacheTable(lease), settle)
		nearOff    = epochs(2, cacheTable(lease), settle, cacheTable(0), settle)
		enrolled   = epochs(0, cacheTable(0))
		offAndOn   = epochs(1, cacheTable(0), uncacheTable, settle, cacheTable(0))
		pausedOnce = epochs(1, cacheTable(0), pauseTable, settle, resumeTable)
	)
	small = map[string]tokenModel{
		"one writer":             space(one, losses(2)),
		"two writers":            space(two, losses(1)),
		"two phases":             space(twoPhases, losses(1)),
		"direct writer":          space(by(directWriter, sidecarWriter)),
		"gap in the WAL":         space(by(missedWriter), losses(1)),
		"outbox":                 space(one, outbox, losses(1)),
		"outbox, two writers":    space(two, outbox),
		"outbox, two phases":     space(twoPhases, outbox),
		"outbox, move":           space(one, outbox, moves(1), losses(1)),
		"there and back":         space(one, moves(2), losses(1)),
		"new shard":              space(one, newShard, moves(1)),
		"ring":                   space(one, ring(1)),
		"ring, other shard":      space(by(sidecarWriter.on(2)), ring(3), reads(2), readers(1)),
		"ring, both shards":      space(by(sidecarWriter.on(2)), ring(1), reads(3)),
		"server down":            space(one, ring(1), goesDown),
		"REVOKE":                 space(by(revoke), losses(1)),
		"REVOKE, outbox":         space(by(revoke), outbox, reads(2)),
		"REVOKE, ring":           space(by(revoke), ring(1)),
		"REVOKE, server down":    space(by(revoke), ring(1), goesDown, readers(1)),
		"REVOKE, enrolment":      space(by(revoke), enrolled),
		"replaced view":          space(newView),
		"directly replaced view": space(by(replaceViewDirectly, sidecarWriter.of(secondTable))),
		"enrolment":              space(one, enrolled),
		"off and on":             space(one, offAndOn),
		"near":                   space(one, near, slowLink, readers(1)),
		"near, with fills":       space(one, near, losses(1)),
		"near, outbox":           space(one, near, outbox),
		"near, ring":             space(one, near, ring(1), readers(1)),
		"near, REVOKE":           space(by(revoke), near, nearCatalog),
		"near turned on, REVOKE": space(by(revoke), nearOn, nearCatalog, readers(1)),
		"near turned off":        space(one, nearOff, readers(1)),
	}
	large = map[string]tokenModel{
		"three readers":               space(one, readers(3), losses(1)),
		"two phases beside a writer":  space(by(twoPhaseWriter, sidecarWriter), reads(3), outbox),
		"direct writer, move":         space(by(directWriter, sidecarWriter), moves(2), losses(1)),
		"direct writer, ring":         space(by(directWriter), ring(1), losses(1)),
		"ring, two phases":            space(twoPhases, ring(3), losses(1)),
		"ring, move":                  space(one, ring(3), moves(1)),
		"server down, outbox":         space(one, ring(1), goesDown, outbox, losses(1)),
		"ring, outbox":                space(one, ring(1), outbox, losses(1)),
		"REVOKE, ring, other shard":   space(by(revoke), ring(3), reads(2)),
		"replaced view, outbox":       space(newView, outbox),
		"replaced view, former table": space(by(replaceView, sidecarWriter), losses(1)),
		"paused and resumed":          space(one, pausedOnce, losses(1)),
		"paused and resumed, REVOKE":  space(by(revoke), pausedOnce),
		"near, slow link":             space(one, near, slowLink, losses(1)),
		"near, two phases, outbox":    space(twoPhases, near, outbox, losses(1)),
		"near, ring, with fills":      space(one, near, ring(1), losses(1)),
		"near, replaced view":         space(newView, near, nearCatalog),
		"near turned on, with fills":  space(one, nearOn, losses(1)),
		"near turned off, with fills": space(one, nearOff, losses(1)),
	}
	return small, large
}

func TestSearchOfCachedResults(t *testing.T) {
	rig.Slow(t)
	small, large := tokenSpaces(t)
	for name, m := range rig.Size(small, large) {
		t.Run(name, func(t *testing.T) { // one at a time, for the memory that the large ones take
			found, states := m.search()
			if found != "" {
				t.Error(found)
			}
			t.Logf("%d states", states)
		})
	}
}

// wantStale fails unless the search finds a stale read.
func (m tokenModel) wantStale(t *testing.T) {
	t.Parallel()
	found, states := m.search()
	if found == "" {
		t.Error("no stale read was found")
	}
	t.Logf("after %d states: %s", states, found)
}

func TestSearchNeedsEachRuleOfCachedResults(t *testing.T) {
	rig.Slow(t)
	spaces, _ := tokenSpaces(t)
	for name, rules := range map[string][]tokenRule{
		"one writer": {
			ruleTokensFirst, ruleRandom, ruleMakeToken, ruleNoStampOfPoison, ruleWaiterCompares, rulePoison, ruleClean,
		},
		"two writers":            {rulePoisonIsASet},
		"gap in the WAL":         {ruleFlushInKey},
		"outbox":                 {ruleOutbox, ruleWithhold, ruleOutboxHold, ruleWorkerCleans},
		"outbox, two writers":    {ruleWorkerRemovesSeen},
		"outbox, two phases":     {ruleOutboxOfEachBranch},
		"outbox, move":           {ruleCutOver, ruleLateOutbox},
		"there and back":         {ruleNoShardInName},
		"new shard":              {ruleSnapshotOfShards, ruleSoundTrigger},
		"ring":                   {ruleFence},
		"ring, other shard":      {ruleNoCarry},
		"ring, both shards":      {ruleViewsAgree},
		"server down":            {ruleWaitFrozen},
		"REVOKE":                 {ruleClean, ruleCatalogInStamps},
		"REVOKE, outbox":         {ruleOutbox, ruleHomeShard},
		"REVOKE, server down":    {ruleWaitFrozen},
		"REVOKE, enrolment":      {ruleWhateverTopology},
		"replaced view":          {ruleSnapshotAfterToken, ruleSnapshotOfToken},
		"directly replaced view": {ruleStampInKey},
		"enrolment":              {ruleSoundTrigger, ruleWhateverTopology},
		"off and on":             {ruleViewsAtSince, ruleDropAtEpoch, ruleSnapshotOfSince, ruleTriggerInStamp},
		"near":                   {ruleNearWait, ruleNearLease, ruleNearDrop, ruleNearFlush},
		"near, outbox":           {ruleWithhold, ruleWorkerWaits},
		"near, ring":             {ruleNearByView},
		"near, REVOKE":           {ruleNearWait},
		"near turned on, REVOKE": {ruleNearGuard},
	} {
		for _, rule := range rules {
			m := spaces[name]
			m.without = rule
			t.Run(name+": "+string(rule), m.wantStale)
		}
	}
}

// Some rules are the order of a writer's steps, or of a table's records.
func TestSearchNeedsEachOrderOfCachedResults(t *testing.T) {
	rig.Slow(t)
	spaces, _ := tokenSpaces(t)
	early := func(steps ...writerStep) func(m *tokenModel) {
		return func(m *tokenModel) {
			m.writers = slices.Concat([]writerKind{m.writers[0].early(steps...)}, m.writers[1:])
		}
	}
	inOneEpoch := func(m *tokenModel) { m.epochs = slices.Delete(slices.Clone(m.epochs), 1, 2) }
	for name, c := range map[string]struct {
		where  string
		change func(m *tokenModel)
	}{
		"the clean follows all branches":        {"two phases", early(cleanToken)},
		"the WAL reader waits until it is seen": {"direct writer", early(readViews, cleanToken)},
		"DDL cleans after its commit":           {"REVOKE", early(readViews, cleanToken)},
		"DDL reads the views after its commit":  {"REVOKE, ring", early(readViews)},
		"turning a table off takes two epochs":  {"off and on", inOneEpoch},
		"turning the near cache on takes two":   {"near turned on, REVOKE", inOneEpoch},
		"turning the near cache off takes two":  {"near turned off", inOneEpoch},
		// No poison hides the catalogs' token, so until then a result of the new view may have the old one's tokens.
		"DDL counts from its acknowledgement on": {"replaced view", func(m *tokenModel) { m.strictDDL = true }},
	} {
		m := spaces[c.where]
		c.change(&m)
		t.Run(name, m.wantStale)
	}
}
