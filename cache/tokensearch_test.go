//go:build !race

package cache

import (
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"ringside/internal/enrolment"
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
	ruleFormerShard   tokenRule = "readers heed the rows' former shard, whose WAL reader may be late"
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

// The rules that format 4 adds.
const (
	rulePoisonEveryCopy       tokenRule = "writers poison every copy"
	ruleCleanEveryCopy        tokenRule = "writers clean every copy"
	ruleWorkerCleansEveryCopy tokenRule = "the worker cleans every copy"
	ruleFormerOwners          tokenRule = "during a ring change writers end the former owners' copies"
	ruleNewOwners             tokenRule = "during a ring change writers end the new owners' copies"
	rulePlaceByView           tokenRule = "a result is placed by the confirmed views"
	ruleGenerationOfResult    tokenRule = "a result's name has its vnode's generation"
	ruleNearResultByName      tokenRule = "a near result counts only under that name"
	ruleFlushOfEachShard      tokenRule = "only results of home tables outlast another shard's flush"

	ruleSnapshotOfCopy       tokenRule = "a snapshot counts only for the copies that it has seen"
	ruleSnapshotOfGeneration tokenRule = "a snapshot counts for no generation after the epoch of its copy"
	ruleCopyByView           tokenRule = "that epoch is of a confirmed view"

	ruleOldValue          tokenRule = "a write ends the row's old value"
	ruleNewValue          tokenRule = "a write ends the row's new value"
	ruleUnchangedValue    tokenRule = "a write ends a value that it leaves unchanged"
	ruleOwnTokenToo       tokenRule = "a write ends the table's own token too"
	ruleEndBulk           tokenRule = "a write that reports no values ends the bulk token"
	ruleValuesInLog       tokenRule = "the WAL has the values' tokens"
	ruleBulkInStamps      tokenRule = "a narrowed result is stamped with the bulk token"
	ruleEveryValue        tokenRule = "a narrowed result is stamped with each of its values"
	ruleOwnPlace          tokenRule = "a value's token is fetched from its own vnode"
	ruleGenerationOfValue tokenRule = "the name of a value's token has its vnode's generation"

	ruleKeyedByRecord      tokenRule = "readers use only the tokens of the table's record"
	ruleKeyedByTrigger     tokenRule = "readers use only the tokens that the trigger reports"
	ruleKeyedOnEachShard   tokenRule = "the triggers of all shards must report them"
	ruleTriggerOfEachShard tokenRule = "the key has the version of each shard's trigger"
	ruleNewLineage         tokenRule = "a trigger that adds a column begins a new lineage"
	ruleOwnVersion         tokenRule = "only narrowed results outlast a trigger of the same lineage"
	ruleRekeyUnderLock     tokenRule = "a trigger is replaced under its table's lock"

	ruleUpgradeEndsSingle tokenRule = "during the upgrade writers end the token of format 3"
	ruleUpgradeEndsCopies tokenRule = "during the upgrade writers end the new copies"
	ruleNoOlderBuild      tokenRule = "a build that knows one copy cannot commit in format 4"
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

func keyTable(k enrolment.Keying) recordChange {
	return func(t *topology.Topology) (*topology.Topology, error) {
		next := t.Content()
		next.Epoch++
		next.Results.Table(modelTable).SetKeying(k)
		return topology.New(next)
	}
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

// tokenSpaces returns the spaces of `make test-faults`, and the larger ones, in format 3 or 4.
func tokenSpaces(t *testing.T, format int) (small, large map[string]tokenModel) {
	type option = func(m *tokenModel)
	const lease = time.Millisecond
	drained, down := newModel(t, false), newModel(t, true)
	settle, cached := topology.SettleResults, recordsAfter(t, cacheTable(0))[1:]
	space := func(options ...option) tokenModel {
		m := tokenModel{readers: 2, views: viewsOf(drained), epochs: cached}
		for _, o := range options {
			o(&m)
		}
		upgrade := slices.IndexFunc(m.views, func(v tokenView) bool { return v.upgrading })
		for i := range m.views {
			m.views[i].copied = format == 4 && i >= upgrade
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
		records := recordsAfter(t, changes...)[skip:]
		return func(m *tokenModel) {
			m.epochs = records
			m.loads = m.loads || len(m.epochs) > 1
		}
	}
	goesDown := func(m *tokenModel) { m.views = viewsOf(down) }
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
	if format == 3 {
		return small, large
	}

	returns := func(m *tokenModel) { m.views = viewsOf(drained, drained) }
	restarts := func(m *tokenModel) { m.views = viewsOf(down, drained) }
	upgrade := func(m *tokenModel) {
		m.views = slices.Repeat(viewsOf(), 3)
		m.views[1].upgrading = true
	}
	upgradeInRingChange := func(m *tokenModel) { m.views[1].upgrading = true }
	inTurn := func(m *tokenModel) { m.inTurn = true }
	steady := func(m *tokenModel) { m.steady = true }
	renames := func(m *tokenModel) { m.renames = true }
	byValue := func(m *tokenModel) { m.values = 1 << firstValue }
	inList := func(m *tokenModel) { m.values = valueTokens }
	var (
		key, unkey  = keyTable(enrolment.Keying{Columns: modelColumn}), keyTable(enrolment.Keying{})
		keyOnly     = keyTable(enrolment.Keying{Columns: modelColumn, Only: true})
		keyed       = epochs(2, cacheTable(0), key)
		only        = epochs(3, cacheTable(0), keyOnly, settle)
		columnOn    = epochs(1, cacheTable(0), key)
		columnAgain = epochs(2, cacheTable(0), key, unkey, settle, key)
		ownAgain    = epochs(2, cacheTable(0), key, keyOnly, settle, key)
		keyedToNear = epochs(2, cacheTable(0), key, cacheTable(lease), settle)

		update, bulk = sidecarWriter.within(firstValue), sidecarWriter.inBulk()
		direct       = directWriter.within(firstValue)
		ofSecond     = by(sidecarWriter.within(secondValue))
		across       = by(twoPhaseWriter.changing(1<<firstValue, 1<<secondValue))
		directView   = by(replaceViewDirectly, sidecarWriter.of(secondTable))
	)
	maps.Copy(small, map[string]tokenModel{
		"return":                 space(one, ring(1), returns),
		"restart":                space(one, ring(1), restarts),
		"return, REVOKE":         space(by(revoke), ring(1), returns),
		"return, near":           space(one, near, ring(1), returns, readers(1)),
		"restart, steady result": space(one, ring(1), restarts, steady),
		"home table, ring":       space(one, reads(homeShard), ring(3)),
		"home table, gap":        space(by(missedWriter), reads(homeShard)),
		"gap on the other shard": space(by(missedWriter.on(2)), reads(3)),
		"keyed, not confined":    space(by(update), keyed),
		"value":                  space(by(update), keyed, byValue, losses(2)),
		"row leaves the value":   space(by(sidecarWriter.changing(1<<firstValue, 0)), keyed, byValue),
		"row gets the value":     space(by(sidecarWriter.changing(0, 1<<firstValue)), keyed, byValue),
		"value, bulk":            space(by(bulk, update), only, byValue),
		"value, direct writer":   space(by(direct), keyed, byValue, losses(1)),
		"value, renamed column":  space(by(update), only, byValue, renames),
		"value, outbox, move":    space(by(update), only, byValue, outbox, moves(1)),
		"value, both shards":     space(by(update.on(2)), only, byValue, ring(3), reads(3)),
		"value, direct DDL":      space(directView, keyed, byValue),
		"bulk, restart":          space(by(bulk), only, byValue, ring(1), restarts),
		"list":                   space(ofSecond, only, inList, losses(1)),
		"list, two phases":       space(across, only, inList, reads(3)),
		"list, restart":          space(ofSecond, only, inList, steady, ring(1), restarts),
		"column on":              space(by(update.on(2)), columnOn, byValue, reads(3)),
		"column off and on":      space(by(update.on(2)), columnAgain, byValue, reads(3), readers(1)),
		"value, own token off":   space(by(update), ownAgain, byValue, readers(1)),
		"own token off and on":   space(by(update), ownAgain, readers(1)),
		"upgrade":                space(by(sidecarWriter.on(2)), upgrade, ring(3), reads(3)),
		"upgrade, ring":          space(one, upgradeInRingChange, ring(1)),
		"upgrade, REVOKE":        space(by(revoke), upgrade, ring(1)),
		"upgrade, near":          space(one, near, upgrade, ring(1), readers(1)),
	})
	maps.Copy(large, map[string]tokenModel{
		"return, replaced view":       space(newView, ring(1), returns, inTurn),
		"return, direct DDL":          space(directView, ring(1), returns, inTurn),
		"return, two phases":          space(twoPhases, ring(3), returns),
		"return, near, with fills":    space(one, near, ring(1), returns),
		"restart, outbox":             space(one, ring(1), restarts, outbox),
		"value, return, move":         space(by(update), only, byValue, ring(3), returns, moves(1)),
		"list, ring, two phases":      space(across, only, inList, reads(3), ring(3)),
		"column on, direct, move":     space(by(direct), columnOn, byValue, moves(1)),
		"column again, with fills":    space(by(update), columnAgain, byValue),
		"own token again, with fills": space(by(update), ownAgain),
		"keyed table turned near":     space(by(update), keyedToNear, byValue),
		"upgrade, outbox, move":       space(one, upgrade, ring(3), outbox, moves(1), readers(1)),
		"upgrade, direct writer":      space(by(directWriter), upgrade, ring(3), moves(1), losses(1)),
	})
	return small, large
}

func TestSearchOfCachedResults(t *testing.T) {
	rig.Slow(t)
	for _, format := range []int{3, 4} {
		for name, m := range rig.Size(tokenSpaces(t, format)) {
			// One at a time, for the memory that the large ones take.
			t.Run(fmt.Sprintf("format %d: %s", format, name), func(t *testing.T) {
				found, states := m.search()
				if found != "" {
					t.Error(found)
				}
				t.Logf("%d states", states)
			})
		}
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

// wantRulesNeeded leaves out one rule at a time, in the space under whose name it is listed.
func wantRulesNeeded(t *testing.T, format int, bySpace map[string][]tokenRule) {
	rig.Slow(t)
	spaces, large := tokenSpaces(t, format)
	maps.Copy(spaces, large)
	for name, rules := range bySpace {
		for _, rule := range rules {
			m := spaces[name]
			m.without = rule
			t.Run(name+": "+string(rule), m.wantStale)
		}
	}
}

func TestSearchNeedsEachRuleOfCachedResults(t *testing.T) {
	wantRulesNeeded(t, 3, map[string][]tokenRule{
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
	})
}

func TestSearchNeedsEachRuleOfKeyedResults(t *testing.T) {
	wantRulesNeeded(t, 4, map[string][]tokenRule{
		"ring":                   {rulePoisonEveryCopy},
		"ring, outbox":           {ruleCleanEveryCopy, ruleWorkerCleansEveryCopy},
		"return":                 {ruleFormerOwners, ruleNewOwners, rulePlaceByView, ruleGenerationOfResult, ruleFence},
		"return, near":           {ruleNearResultByName, ruleNearWait},
		"return, replaced view":  {ruleSnapshotOfCopy, ruleSnapshotOfGeneration, ruleCopyByView},
		"home table, gap":        {ruleFlushInKey},
		"gap on the other shard": {ruleFlushOfEachShard},
		"keyed, not confined":    {ruleOwnTokenToo},
		"value":                  {ruleUnchangedValue, ruleTokensFirst, ruleMakeToken},
		"row leaves the value":   {ruleOldValue},
		"row gets the value":     {ruleNewValue},
		"value, bulk":            {ruleEndBulk, ruleBulkInStamps},
		"value, direct writer":   {ruleValuesInLog},
		"value, renamed column":  {ruleEndBulk},
		"value, outbox, move":    {ruleWithhold, ruleCutOver},
		"value, both shards":     {ruleViewsAgree},
		"directly replaced view": {ruleStampInKey},
		"bulk, restart":          {ruleWaitFrozen, ruleGenerationOfResult},
		"list":                   {ruleEveryValue, ruleOwnPlace},
		"list, restart":          {ruleGenerationOfValue, ruleWaitFrozen},
		"column on":              {ruleKeyedByTrigger, ruleKeyedOnEachShard, ruleRekeyUnderLock},
		"column off and on": {
			ruleKeyedByRecord, ruleDropAtEpoch, ruleSnapshotOfSince, ruleViewsAtSince, ruleTriggerOfEachShard,
			ruleNewLineage,
		},
		"own token off and on":   {ruleKeyedByRecord, ruleDropAtEpoch, ruleOwnVersion},
		"upgrade, direct writer": {ruleFormerShard},
		"upgrade": {
			ruleUpgradeEndsSingle, ruleUpgradeEndsCopies, ruleNoOlderBuild, rulePlaceByView, ruleViewsAgree,
		},
	})
}

// Some rules are the order of a writer's steps, or of a table's records.
func TestSearchNeedsEachOrderOfCachedResults(t *testing.T) {
	rig.Slow(t)
	spaces, _ := tokenSpaces(t, 4)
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
		"DDL reads the views after its commit":  {"return, REVOKE", early(readViews)},
		"turning a table off takes two epochs":  {"off and on", inOneEpoch},
		"turning the near cache on takes two":   {"near turned on, REVOKE", inOneEpoch},
		"turning the near cache off takes two":  {"near turned off", inOneEpoch},
		"giving a column up takes two":          {"column off and on", inOneEpoch},
		"turning the own token off takes two":   {"own token off and on", inOneEpoch},
		// No poison hides the catalogs' token, so until then a result of the new view may have the old one's tokens.
		"DDL counts from its acknowledgement on": {"replaced view", func(m *tokenModel) { m.strictDDL = true }},
	} {
		m := spaces[c.where]
		c.change(&m)
		t.Run(name, m.wantStale)
	}
}
