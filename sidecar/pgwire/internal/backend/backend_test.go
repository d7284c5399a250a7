package backend

import (
	"io"
	"testing"

	"ringside/internal/sql/wire"
)

// A session in any other state could give its next client a reply, a transaction or a cancellation of the last one.
func TestOnlyAnIdleSessionIsReusable(t *testing.T) {
	if idle := (&Backend{status: wire.StatusIdle}); !idle.TakeBack() {
		t.Error("an idle session is not reusable")
	}
	for name, change := range map[string]func(*Backend){
		"is in a transaction":           func(be *Backend) { be.status = wire.StatusOpen },
		"owes a reply":                  func(be *Backend) { be.replies.push(reply{}) },
		"awaits a Sync":                 func(be *Backend) { be.unsynced = true },
		"skips messages after an error": func(be *Backend) { be.skipping = true },
		"may yet be cancelled":          func(be *Backend) { be.cancels++ },
		"has ended":                     func(be *Backend) { be.lost = io.EOF },
	} {
		be := &Backend{status: wire.StatusIdle}
		change(be)
		if be.TakeBack() {
			t.Errorf("a session that %s is reusable", name)
		}
	}
}
