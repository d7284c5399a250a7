package systemtest

import (
	"strings"
	"syscall"
	"testing"
	"time"

	"ringside/internal/local/localcluster"
	"ringside/internal/rig"
)

// A reply that has come while the sidecar was stopped is no silence of the server.
func TestAStoppedSidecarReadsItsRepliesBeforeItsTimeouts(t *testing.T) {
	t.Parallel()
	c := own(t, func(o *localcluster.Options) {
		o.CachesOnly, o.Caches, o.Sidecars, o.Config = true, 1, 1, "limits: { reply_timeout: 1s, cache_down_after: 1m }\n"
	})
	s := c.Sidecars[0]
	w, direct, popped := dial(t, s.Redis), dial(t, c.Caches[0].Addr()), make(chan string, 1)
	go func() {
		replies, err := w.ask([]string{"BRPOP", "queue", "1"})
		if err != nil {
			popped <- err.Error()
			return
		}
		popped <- show(replies[0])
	}()
	rig.Await(t, "BRPOP has reached the server", func() bool {
		return len(popped) > 0 || strings.Contains(direct.do(t, "CLIENT", "LIST"), "cmd=brpop")
	})
	if err := s.Signal(syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	time.Sleep(2500 * time.Millisecond) // beyond the command's own limit and reply_timeout
	if err := s.Signal(syscall.SIGCONT); err != nil {
		t.Fatal(err)
	}
	if got := <-popped; got != "(nil)" {
		t.Errorf("BRPOP gives %s", got)
	}
}
