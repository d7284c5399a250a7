package results

import (
	"ringside/internal/resultcache"
	"ringside/internal/sql/exec"
	"ringside/internal/sql/wire"
)

// This file keeps a server's description of a cacheable statement beside its results, so that a driver's Parse needs no
// session. A description depends on the definitions and the profile, and on no table's token.

// Describe looks up the cached ParameterDescription and RowDescription messages of st. They are valid until the
// client's task is next suspended. If there are none, keeps is true if the server's description may be cached. Describe
// has then begun to record what is written to out, and the caller must ask a server and call KeepDescription.
func (r *Read) Describe(c Client, st *exec.Statement, out *wire.Output) (messages []byte, keeps bool, err error) {
	q := Request{Statement: st, describeOnly: true}
	if refusal(c, q) != "" || st.Plan.Select.History.BackedOff() {
		return nil, false, nil
	}
	r.scratch = q.append(append(r.scratch[:0], make([]byte, keyHead)...))
	_, a, err := r.fetch(c, q)
	switch outcome := r.lookup.Outcome; {
	case err != nil || a.Bypass != "" || outcome == resultcache.Bypass:
		return nil, false, err
	case outcome == resultcache.Hit || outcome == resultcache.NearHit:
		return r.lookup.Result.Messages, false, nil
	}
	r.capture.Limit = resultcache.MaxSize
	out.Capture(&r.capture)
	return nil, true, nil
}

// KeepDescription caches messages, a server's ParameterDescription and RowDescription of the statement that Describe
// did not find, and stops recording what is written to out. It stores nothing if messages is nil or too large, if the
// server has sent a notice too, or if the cache server's budget has no room.
func (r *Read) KeepDescription(out *wire.Output, messages []byte) {
	out.EndCapture()
	if messages == nil || r.capture.Spoiled || len(messages) > resultcache.MaxSize {
		return
	}
	result := resultcache.Result{Messages: messages}
	if r.takeRoom(&result) == "" {
		r.link.Store(result)
	}
}
