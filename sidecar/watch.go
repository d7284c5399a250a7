package sidecar

import (
	"crypto/sha256"
	"maps"
	"os"
	"time"

	"ringside/internal/wait"
)

const (
	// watchInterval is the time between two looks at the files of the configuration.
	watchInterval = time.Second
	// lastReloadRetry is the longest pause before a rejected reload is repeated: a server may get its password, or a
	// table be made, after the file was written.
	lastReloadRetry = 8 * time.Second
)

// digests are the SHA-256 of files, by their paths.
type digests = map[string][sha256.Size]byte

// fileWatch decides when the configuration is reloaded without a signal. It compares contents and opens each path anew,
// so it does not matter how a file is replaced: in place, by a rename, or by a new symbolic link on the way.
type fileWatch struct {
	read digests // by the last reload, or by the start
	seen digests // by the last look, if that has found a change

	rejections int // of reloads of these files, in a row
	retryAt    time.Time
	asked      bool // an operator has asked for these files
}

// look returns what the files hold now. One that is missing or unreadable counts as unchanged: it may be about to be
// replaced, or was removed on purpose after the start. If one is a pipe, which a reload would wait for, all do.
func (w *fileWatch) look() digests {
	if hasPipe(w.read) {
		return w.read
	}
	now := maps.Clone(w.read)
	for path := range now {
		if content, err := os.ReadFile(path); err == nil {
			now[path] = sha256.Sum256(content)
		}
	}
	return now
}

// due reports whether to reload, and whether that repeats what an operator has asked for. A change counts once two
// looks in a row have found the same, so that a writer can finish.
func (w *fileWatch) due(now time.Time) (due, asked bool) {
	files, before := w.look(), w.seen
	if w.seen = nil; maps.Equal(files, w.read) {
		return w.rejections > 0 && !now.Before(w.retryAt), w.asked
	}
	w.seen = files
	return maps.Equal(files, before), false
}

// tried notes how a reload of files has ended.
func (w *fileWatch) tried(files digests, rejected, asked bool, now time.Time) {
	if !rejected || !maps.Equal(files, w.read) {
		w.rejections = 0
	}
	w.read, w.seen, w.asked = files, nil, asked
	if rejected && !hasPipe(files) {
		w.rejections++
		w.retryAt = now.Add(wait.BackoffAfter(w.rejections, watchInterval, lastReloadRetry))
	}
}

func hasPipe(files digests) bool {
	for path := range files {
		if info, err := os.Stat(path); err == nil && !info.Mode().IsRegular() {
			return true
		}
	}
	return false
}
