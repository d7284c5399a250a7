package wire

// Capture is a copy of a stretch of an Output.
type Capture struct {
	Limit    int // of Messages, in bytes
	Messages []byte
	// Spoiled says that Messages is not the whole stretch: that is too long, was retracted, or has something that was
	// passed on unbuffered, such as a notice.
	Spoiled bool

	from int // the part of the held output that is copied already, or is from before the stretch
}

// Capture has c keep what is written from now on, until EndCapture.
func (out *Output) Capture(c *Capture) {
	out.Confirm()
	c.Messages, c.Spoiled, c.from = c.Messages[:0], false, len(out.held)
	out.capture = c
}

// Captures reports whether what is written now becomes part of a capture.
func (out *Output) Captures() bool { return out.capture != nil }

// EndCapture completes the capture, with the message that is pending.
func (out *Output) EndCapture() {
	if c := out.capture; c != nil {
		c.take(out.held)
		c.take(out.pending)
		out.capture = nil
	}
}

// take copies output that is leaving the buffer. c may be nil.
func (c *Capture) take(held []byte) {
	if c == nil || c.Spoiled {
		return
	}
	if c.Spoiled = len(c.Messages)+len(held)-c.from > c.Limit; !c.Spoiled {
		c.Messages, c.from = append(c.Messages, held[c.from:]...), 0
	}
}

// spoil gives the capture up. c may be nil.
func (c *Capture) spoil() {
	if c != nil {
		c.Spoiled = true
	}
}
