package dial

import (
	"io"
	"net"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"ringside/internal/rig"
)

func TestTheTimeoutIsSuspendedOnlyForAPeerThatAnswers(t *testing.T) {
	for name, c := range map[string]struct {
		info unix.TCPInfo
		want time.Duration
	}{
		"idle":                        {unix.TCPInfo{}, deadAfter},
		"a keepalive is unanswered":   {unix.TCPInfo{Probes: 1}, deadAfter},
		"the window is closed":        {unix.TCPInfo{Notsent_bytes: 1, Probes: 1}, suspended},
		"the window has shrunk":       {unix.TCPInfo{Unacked: 1}, suspended},
		"gone":                        {unix.TCPInfo{Unacked: 1, Retransmits: 4}, deadAfter},
		"gone behind a closed window": {unix.TCPInfo{Notsent_bytes: 1, Probes: 4}, deadAfter},
	} {
		if got := timeoutFor(&c.info); got != c.want {
			t.Errorf("%s: %v, want %v", name, got, c.want)
		}
	}
}

func connectedPair(t *testing.T) (dialed, accepted net.Conn) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	rig.Must(t, err)
	defer listener.Close()
	dialed, err = Context(t.Context(), "tcp", listener.Addr().String())
	rig.Must(t, err)
	accepted, err = listener.Accept()
	rig.Must(t, err)
	t.Cleanup(func() { _, _ = dialed.Close(), accepted.Close() })
	return dialed, accepted
}

func TestOnlyDialedSocketsGiveUpAfter25Seconds(t *testing.T) {
	dialed, accepted := connectedPair(t)
	for option, want := range map[int]int{
		unix.TCP_USER_TIMEOUT: 25000, unix.TCP_KEEPIDLE: 10, unix.TCP_KEEPINTVL: 3, unix.TCP_KEEPCNT: 5,
	} {
		isSet := func(fd int) bool {
			got, _ := unix.GetsockoptInt(fd, unix.IPPROTO_TCP, option)
			return got == want
		}
		if !onSocket(dialed, isSet) {
			t.Errorf("option %d is not %d", option, want)
		}
	}
	if onSocket(accepted, AdjustTimeout) {
		t.Error("a client's socket got a timeout")
	}
}

func TestAPeerThatDoesNotReadIsWaitedFor(t *testing.T) {
	t.Parallel()
	rig.Soak(t)
	dialed, accepted := connectedPair(t)
	reader := time.AfterFunc(deadAfter+AdjustEvery, func() { _, _ = io.Copy(io.Discard, accepted) })
	defer reader.Stop()
	_, err := dialed.Write(make([]byte, 64<<20))
	rig.Must(t, err)
}
