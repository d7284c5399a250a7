package dial

import (
	"time"

	"golang.org/x/sys/unix"
)

const (
	// deadAfter is less than the 30 s after which a shard gives a session up, and with it the locks of that session.
	deadAfter = keepAliveIdle + keepAliveCount*keepAliveInterval
	// suspended stands for no timeout. Zero would not tell a socket of this package from others.
	suspended = 7 * 24 * time.Hour
	// maxUnanswered is how many probes or retransmissions in a row a live peer may leave unanswered.
	maxUnanswered = 3
)

// startTimeout reports whether the kernel has the option.
func startTimeout(fd int) bool { return setTimeout(fd, deadAfter) }

func setTimeout(fd int, d time.Duration) bool {
	return unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(d.Milliseconds())) == nil
}

// AdjustTimeout suspends or restores the TCP_USER_TIMEOUT of a socket. It returns false if the socket has none, and so
// needs no further call.
func AdjustTimeout(fd int) bool {
	if timeout, err := unix.GetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT); err != nil || timeout == 0 {
		return false
	}
	info, err := unix.GetsockoptTCPInfo(fd, unix.IPPROTO_TCP, unix.TCP_INFO)
	if err != nil {
		return setTimeout(fd, 0) // a closed window would go unseen
	}
	return setTimeout(fd, timeoutFor(info))
}

func timeoutFor(info *unix.TCPInfo) time.Duration {
	dataWaits := info.Notsent_bytes > 0 || info.Unacked > 0
	peerAnswers := max(info.Probes, info.Retransmits) <= maxUnanswered
	if dataWaits && peerAnswers {
		return suspended
	}
	return deadAfter
}

func retransmitting(fd int) bool {
	info, err := unix.GetsockoptTCPInfo(fd, unix.IPPROTO_TCP, unix.TCP_INFO)
	return err == nil && info.Retransmits > 0
}
