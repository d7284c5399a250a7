package commit

import (
	"context"
	"slices"

	"ringside/internal/tabletoken"
	"ringside/shard/origin"
)

// This file has the cached rows of a transaction poisoned while the shard prepares its commit, which saves a round trip
// during which it would hold its locks. The keys are those that the shard has reported so far, and those that a plain
// write has in its statement. The row service checks them against the shard's last report.

// maxNoticeBytes bounds the keys for which that is worth doing.
const maxNoticeBytes = 4 << 10

// keyNotice is a notice by which a shard has reported keys. origin.Report.Note has its form.
type keyNotice struct{ code, reporter, keys string }

// keyNotices are those of a transaction in one session, unless there were too many.
type keyNotices struct {
	all   []keyNotice
	bytes int
}

func (n *keyNotices) add(code, reporter, keys []byte) {
	n.bytes += len(code) + len(reporter) + len(keys)
	if n.bytes > maxNoticeBytes {
		n.all = nil
	} else {
		n.all = append(n.all, keyNotice{string(code), string(reporter), string(keys)})
	}
}

// EarlyCommit is Rows.CommitSQL after a poison that was put early.
type EarlyCommit = func(context.Context, origin.ClientTx, *origin.Report) error

// earlyPoison is a goroutine that has poisoned a guess, or is doing so, and lifts what no commit has taken over.
type earlyPoison struct {
	commit chan EarlyCommit
	over   chan struct{}
}

// poisonEarly returns nil if there is no guess. Otherwise the caller must call end.
func (r *run) poisonEarly(b *Branch) *earlyPoison {
	notices := b.notices.all
	if b.Busy() && r.LikelyTokens != "" {
		notices = append(slices.Clip(notices), keyNotice{code: tabletoken.NoticeCode, reporter: r.LikelyTokens})
	}
	deps := &r.deps
	if len(notices) == 0 || deps.PoisonEarly == nil || b.Failed() || r.alters() {
		return nil
	}
	e, name := &earlyPoison{commit: make(chan EarlyCommit, 1), over: make(chan struct{})}, b.Shard()
	deps.Runner.Go(func(ctx context.Context) {
		defer close(e.commit)
		_ = deps.Panics.Run(func() { // it reports the panic, and the commit puts its own poison
			var guess origin.Report
			for _, n := range notices {
				guess.Note([]byte(n.code), []byte(n.reporter), []byte(n.keys))
			}
			commit, lift := deps.PoisonEarly(ctx, name, &guess)
			e.commit <- commit
			select {
			case <-e.over:
			case <-ctx.Done():
			}
			if ctx.Err() == nil { // otherwise a commit may still be using the poison, which expires
				lift()
			}
		})
	})
	deps.Runner.Yield()
	return e
}

// await returns nil if there is no early poison. It blocks, and is called off the loop.
func (e *earlyPoison) await() EarlyCommit {
	if e == nil {
		return nil
	}
	return <-e.commit
}

func (e *earlyPoison) end() {
	if e != nil {
		close(e.over)
	}
}
