package proxy

// task is what a request does that talks to cache servers in several steps. Its methods run on the loop, once for each call that was
// sent with its request: the request must be completed when the last of them has come, and not before, because calls refer to it.
type task interface {
	replied(w *worker, u *upstream, part int32, frame []byte)
	refused(w *worker, part int32, err error)
}

// begin begins the request of a task.
func (w *worker) begin(cl *client, c *command, t task) *request {
	r := w.newRequest(cl, c.index, kindTask)
	r.task = t
	return r
}
