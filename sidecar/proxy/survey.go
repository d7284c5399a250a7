package proxy

import (
	"slices"
	"time"

	"ringside/internal/evloop"
	"ringside/sidecar/topology"
)

// surveyor answers INFO and CONFIG for one worker. It asks the cache servers in one survey at a time, which answers all
// requests that came before it began. So a reply is never older than its request, and a thousand clients that send INFO
// as they connect cost the servers no more than a few.
type surveyor struct {
	worker    *worker
	collected []question // of the EXEC whose reply is being put together
	queued    []inquiry  // bounded by what clients may have in flight
	busy      bool       // a survey is under way, or planned
	next      int64      // worker.now from which the next one may begin
	// late names the servers that still owe replies to a survey that has ended. No other one waits for them.
	late map[string]bool

	ledgers   map[string][]ledger // by server
	ledgersBy *topology.Topology  // that they were worked out for
}

// surveyGap is the least time between the beginnings of two surveys of a worker.
const surveyGap = 5 * time.Millisecond

// question is one command that a survey answers.
type question struct {
	needs needs
	// answer appends the reply. It runs on a goroutine, not on the loop.
	answer   func(dst []byte, r *report) []byte
	inOutage outageReply
	at       int // where the reply belongs in inquiry.frame
}

// inquiry is a request that waits for a survey.
type inquiry struct {
	request   *request
	frame     []byte // of an EXEC: its reply without those to the questions
	questions []question
}

func newSurveyor(w *worker) *surveyor { return &surveyor{worker: w, late: map[string]bool{}} }

// ask begins a request, as a handler does. The survey goes by other connections than the client's commands may, so it
// waits for the earlier ones, and the later ones wait for it.
func (s *surveyor) ask(cl *client, c *command, q question) bool {
	w := s.worker
	if w.multi.collecting {
		q.at = len(w.multi.collected)
		s.collected = append(s.collected, q)
		return true
	}
	if cl.owed > 0 {
		return false
	}
	s.enqueue(inquiry{request: w.newRequest(cl, c.index, kindAway), questions: []question{q}})
	return true
}

// finishExec completes an EXEC with its reply, once the questions among its commands have been answered. They tell the
// state after the transaction. It keeps frame.
func (s *surveyor) finishExec(r *request, frame []byte) {
	questions := s.collected
	s.collected = nil
	if len(questions) == 0 || r.client == nil {
		s.worker.finish(r, frame)
		return
	}
	s.enqueue(inquiry{request: r, frame: frame, questions: questions})
}

func (s *surveyor) enqueue(in inquiry) {
	in.request.client.hold()
	s.queued = append(s.queued, in)
	s.plan()
}

// plan has a survey begun if one is wanted and none is under way.
func (s *surveyor) plan() {
	if s.busy || len(s.queued) == 0 {
		return
	}
	s.busy = true
	s.worker.loop.AfterFunc(max(time.Duration(s.next-s.worker.now), 0), s.begin)
}

// survey is one round of asking the cache servers.
type survey struct {
	surveyor  *surveyor
	inquiries []inquiry
	polls     []*serverPoll
	open      int // polls that are owed replies
	timer     *evloop.Timer
	over      bool
}

func (s *surveyor) begin() {
	w := s.worker
	w.turn()
	v := &survey{surveyor: s, inquiries: s.queued}
	s.queued, s.next = nil, w.now+int64(surveyGap)
	var all needs
	for _, in := range v.inquiries {
		for _, q := range in.questions {
			all |= q.needs
		}
	}
	v.open = 1 // keeps the survey from ending before the last server was asked
	if all != 0 {
		for _, server := range s.fleet() {
			if !s.late[server] {
				v.poll(server, all)
			}
		}
	}
	// Time to connect, and as much to answer.
	v.timer = w.loop.AfterFunc(min(2*w.server.live().ConnectTimeout, w.server.live().ReplyTimeout), v.end)
	v.polled()
}

// polled is told that a server has given all its replies, or never will.
func (v *survey) polled() {
	if v.open--; v.open == 0 && !v.over {
		v.timer.Stop()
		v.end()
	}
}

// end has the questions answered by what has come.
func (v *survey) end() {
	s, w := v.surveyor, v.surveyor.worker
	w.turn()
	v.over = true
	answers := map[string]*serverAnswer{}
	for _, p := range v.polls {
		if p.owed > 0 {
			s.late[p.server] = true
		} else if p.answer.info != "" {
			answers[p.server] = &p.answer
		}
	}
	v.inquiries = slices.DeleteFunc(v.inquiries, func(in inquiry) bool { return s.failInOutage(in, answers) })
	r := &report{server: w.server, layout: w.surveyor.layout(), answers: answers}
	limit := w.server.live().OutputHard
	w.server.hands.do(func() {
		replies := make([][]byte, len(v.inquiries))
		for i, in := range v.inquiries {
			_ = w.server.panics.Run(func() { replies[i] = in.reply(r, limit) }) // without a reply finish ends the client
		}
		w.loop.Submit(func() { s.finish(v.inquiries, replies) }) // false: the loop has ended, and its clients
	})
	w.loop.Yield()
}

// reply puts the answers in their places. It returns nil if they are more than limit bytes.
func (in inquiry) reply(r *report, limit int) []byte {
	var out []byte
	done := 0
	for _, q := range in.questions {
		if len(out) > limit {
			return nil
		}
		out = q.answer(append(out, in.frame[done:q.at]...), r)
		done = q.at
	}
	return append(out, in.frame[done:]...)
}

func (s *surveyor) finish(inquiries []inquiry, replies [][]byte) {
	w := s.worker
	w.turn()
	for i, in := range inquiries {
		if cl := in.request.client; replies[i] == nil && cl != nil {
			w.stats.cutOutput++
			cl.conn.Close(errOutput)
		}
		w.finishHeld(in.request, replies[i])
	}
	s.busy = false
	s.plan()
}

// finishHeld completes a request for which its client was held.
func (w *worker) finishHeld(r *request, reply []byte) {
	cl := r.client
	w.finish(r, reply)
	if cl != nil {
		cl.release()
	}
}
