package task

// maxSpares is how many objects of one kind are kept for reuse.
const maxSpares = 128

// Spares is a bounded stack of what only busy clients need, for reuse by the next ones.
type Spares[T any] []*T

// Take returns nil if there is none.
func (s *Spares[T]) Take() *T {
	if len(*s) == 0 {
		return nil
	}
	last := (*s)[len(*s)-1]
	(*s)[len(*s)-1] = nil
	*s = (*s)[:len(*s)-1]
	return last
}

// Put reports whether there was room.
func (s *Spares[T]) Put(x *T) bool {
	if len(*s) == maxSpares {
		return false
	}
	*s = append(*s, x)
	return true
}
