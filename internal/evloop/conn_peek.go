package evloop

import "golang.org/x/sys/unix"

// Peek fills buf with the input that OnData has yet to consume, and returns the filled part: what OnData has left, and
// then what the kernel holds. It is for a connection whose reading is paused, and must not be called from its OnData.
func (c *Conn) Peek(buf []byte) []byte {
	if c.state != connOpen {
		return nil
	}
	held := copy(buf, c.input.bytes())
	if held == len(buf) {
		return buf
	}
	n, _, err := unix.Recvfrom(c.fd, buf[held:], unix.MSG_PEEK)
	if err != nil { // there is nothing, or the next read meets the error too
		return buf[:held]
	}
	return buf[:held+n]
}
