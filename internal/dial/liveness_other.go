//go:build !linux

package dial

func startTimeout(int) bool { return false }

// AdjustTimeout returns false: only Linux has TCP_USER_TIMEOUT.
func AdjustTimeout(int) bool { return false }

func retransmitting(int) bool { return false }
