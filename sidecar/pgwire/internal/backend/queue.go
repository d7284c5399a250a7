package backend

import "slices"

// Use says what becomes of the answer to a message.
type Use uint8

// The uses of answers.
const (
	Relay    Use = iota // the client gets it
	Discard             // only an error matters
	Collect             // TakeRows has the rows; each answer to Describe counts as one
	Verify              // like Discard, for an ownership check
	Withhold            // like Discard; the client's output is withheld from its answer on
	Confirm             // like Discard; its answer lets the client have the CommandComplete of HoldCompletion
	stream              // a cursor takes it
)

// Position numbers the messages of a session that the server answers, in the order in which they were sent.
type Position uint64

// Answer is the rows of a statement that Ask has sent.
type Answer struct {
	Rows [][][]byte
	Done bool // it has succeeded, and Rows is complete
}

// reply is an answer that the server owes.
type reply struct {
	to       byte // the type of the message that was sent
	use      Use
	held     bool      // see HoldCompletion
	version  int       // of the client's statements at that time
	prepared *prepared // that the message creates, describes or closes
	answer   *Answer   // for Collect, in place of TakeRows
	portal   *portal   // for stream, and for rows whose OIDs may have to be changed
}

// replyQueue lists the answers that are owed, oldest first.
type replyQueue struct {
	items []reply
	head  int
	added Position // all so far
}

func (q *replyQueue) len() int      { return len(q.items) - q.head }
func (q *replyQueue) first() *reply { return &q.items[q.head] }

func (q *replyQueue) push(r reply) {
	if q.head > 0 && len(q.items) == cap(q.items) {
		q.items, q.head = slices.Delete(q.items, 0, q.head), 0
	}
	q.items = append(q.items, r)
	q.added++
}

func (q *replyQueue) pop() reply {
	r := q.items[q.head]
	if q.head++; q.head == len(q.items) {
		q.items, q.head = q.items[:0], 0
	}
	return r
}
