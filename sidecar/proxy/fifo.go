package proxy

import "slices"

// fifo is a queue that reuses its memory. The zero value is empty.
type fifo[T any] struct {
	items []T
	head  int
}

func (q *fifo[T]) len() int  { return len(q.items) - q.head }
func (q *fifo[T]) all() []T  { return q.items[q.head:] }
func (q *fifo[T]) front() *T { return &q.items[q.head] }
func (q *fifo[T]) pop() T    { return q.take(1)[0] }

func (q *fifo[T]) push(items ...T) {
	if q.head > len(q.items)/2 {
		q.items, q.head = slices.Delete(q.items, 0, q.head), 0
	}
	q.items = append(q.items, items...)
}

// take removes the n oldest items. They are valid until the next push.
func (q *fifo[T]) take(n int) []T {
	q.head += n
	return q.items[q.head-n : q.head]
}
