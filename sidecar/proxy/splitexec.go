package proxy

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"slices"

	"ringside/resp"
)

// splitExec is the task of an EXEC whose transaction is divided among servers. If a part fails, the whole reply is an
// error: many callers never look at the elements of an EXEC's reply, and would take a lost deletion for done (P7).
type splitExec struct {
	tx       *transaction
	parts    []*execPart
	commands []dividedCommand // those of tx for the servers, in their order
	waiting  int              // parts still to come
	partFailure
}

// execPart is one server's share of a transaction.
type execPart struct {
	tx      transaction
	via     *upstream
	replies [][]byte // to its commands, as far as they have not been joined
}

// dividedCommand says where the replies to one of the client's commands come from.
type dividedCommand struct {
	parts []*execPart
	join  joinKind // counts only with several parts
	ofKey []int    // by key: the index of its part in parts
	// strays are the parts that then delete its keys on other servers than their owners. Their replies do not count.
	strays []*execPart
}

// replied implements task.
func (x *splitExec) replied(w *worker, _ *upstream, part int32, frame []byte) {
	p, step := x.parts[part/execSteps], part%execSteps
	if step != execLast {
		p.tx.noteRefusal(step, frame)
		return
	}
	var ok bool
	switch p.replies, ok = p.tx.visibleReplies(bytes.Clone(frame)); {
	case frame[0] == '-':
		w.stats.passedErrors++
		// The first word is not EXECABORT, which says that nothing has run.
		x.fail(resp.Refusal(fmt.Sprintf("ERR %s has refused its part of the transaction, and the rest may have run: %s",
			p.via.name, cmp.Or(p.tx.refusal, string(resp.ErrorText(frame))))))
	case !ok:
		x.fail(errStrangeReply)
	}
	x.partEnded(w)
}

// refused implements task.
func (x *splitExec) refused(w *worker, part int32, err error) {
	if part%execSteps != execLast {
		return
	}
	if down, ok := errors.AsType[*CacheDownError](err); ok {
		cause := fmt.Errorf("%w; any part of the transaction may have run", down.Err)
		err = &CacheDownError{Server: down.Server, Err: cause, Sent: true}
	}
	x.fail(err)
	x.partEnded(w)
}

// partEnded completes the request after the last part.
func (x *splitExec) partEnded(w *worker) {
	if x.waiting--; x.waiting > 0 {
		return
	}
	x.tx.over(w)
	if x.err != nil {
		w.fail(x.tx.request, x.err)
		return
	}
	frame := resp.AppendArray(nil, len(x.commands))
	for _, d := range x.commands {
		frame = d.appendReply(frame)
	}
	w.multi.finishExec(x.tx, frame)
}

// appendReply takes the next reply of each of the command's parts, and appends what they come to. That is an error if
// one of them is.
func (d dividedCommand) appendReply(dst []byte) []byte {
	var replies [][]byte
	for _, p := range slices.Concat(d.parts, d.strays) {
		replies = append(replies, p.replies[0])
		p.replies = p.replies[1:]
	}
	if i := slices.IndexFunc(replies, resp.IsError); i >= 0 {
		return append(dst, replies[i]...)
	}
	replies = replies[:len(d.parts)]
	if len(replies) == 1 {
		return append(dst, replies[0]...)
	}
	var joined []byte
	var ok bool
	switch d.join {
	case joinValues:
		joined, ok = appendInKeyOrder(dst, replies, d.ofKey)
	case joinSum:
		joined, ok = appendSum(dst, replies)
	default:
		joined, ok = appendCommon(dst, replies)
	}
	if !ok {
		_, text := errorReply(errStrangeReply)
		return resp.AppendError(dst, text)
	}
	return joined
}

// appendInKeyOrder appends one array with the elements of several. ofKey says which array has each.
func appendInKeyOrder(dst []byte, arrays [][]byte, ofKey []int) ([]byte, bool) {
	values := make([]resp.Elements, len(arrays))
	for i, array := range arrays {
		values[i], _ = resp.ElementsOf(array) // anything else has no elements, which shows below
	}
	dst = resp.AppendArray(dst, len(ofKey))
	for _, i := range ofKey {
		value, ok := values[i].Next()
		if !ok {
			return nil, false
		}
		dst = append(dst, value...)
	}
	return dst, true
}

// appendSum appends the sum of integers.
func appendSum(dst []byte, integers [][]byte) ([]byte, bool) {
	var sum int64
	for _, integer := range integers {
		n, ok := resp.IntOf(integer)
		if !ok {
			return nil, false
		}
		sum += n
	}
	return resp.AppendInt(dst, sum), true
}

// appendCommon appends the reply that all are equal to.
func appendCommon(dst []byte, replies [][]byte) ([]byte, bool) {
	differs := func(reply []byte) bool { return !bytes.Equal(reply, replies[0]) }
	return append(dst, replies[0]...), !slices.ContainsFunc(replies, differs)
}
