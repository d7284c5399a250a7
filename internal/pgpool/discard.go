package pgpool

// Discard closes the session, whatever state it is in, and releases it. After Release it does nothing.
func (s *Session) Discard() {
	if s.conn != nil {
		discard(s.conn)
		s.Release()
	}
}
