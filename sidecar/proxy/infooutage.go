package proxy

import (
	"bytes"
	"cmp"
	"slices"

	"ringside/resp"
)

// outageReply is what becomes of an INFO while no server of the client's plain keys answers.
type outageReply uint8

const (
	// outageOmits: the reply lacks the servers' figures.
	outageOmits outageReply = iota
	// outageCloses: the client is closed if a command on its plain keys would close it. Libraries send INFO to learn
	// whether a connection is ready, and neither back off nor give up while they get a reply.
	outageCloses
	// outageFails: the client gets an error and is closed. Monitors ask for all sections, and take any reply for a
	// server that is up. After an error alone, redis_exporter would ask for the default sections.
	outageFails
)

// outageReplyOf returns the one for the arguments of INFO. A client that can read rows is served without any cache
// server, so its library must find the connection ready.
func outageReplyOf(args [][]byte, hasRows bool) outageReply {
	isAll := func(arg []byte) bool {
		return bytes.EqualFold(arg, []byte("all")) || bytes.EqualFold(arg, []byte("everything"))
	}
	switch {
	case slices.ContainsFunc(args, isAll):
		return outageFails
	case len(args) == 0 && !hasRows:
		return outageCloses
	}
	return outageOmits
}

// failInOutage completes an inquiry by its outageReply, and reports whether it has. An EXEC has run, and gets its
// reply in any case.
func (s *surveyor) failInOutage(in inquiry, answers map[string]*serverAnswer) bool {
	w, r, cl, how := s.worker, in.request, in.request.client, in.questions[0].inOutage
	if cl == nil || in.frame != nil || how == outageOmits {
		return false
	}
	servers := s.fleet()
	if sole := w.wholes.soleServer(cl.db); sole != "" {
		servers = []string{sole}
	}
	if len(servers) == 0 || slices.ContainsFunc(servers, func(name string) bool { return answers[name] != nil }) {
		return false
	}
	u := s.shared(servers[0])
	err := &CacheDownError{Server: u.name, Err: cmp.Or(u.lastErr, errReplyTimeout)}
	silent := s.late[u.name] || u.doubted
	if silent {
		err.Err = errReplyTimeout
	}
	switch {
	case how == outageFails:
		code, text := errorReply(err)
		w.stats.failed(code)
		w.server.countOutage(r, err)
		w.finish(r, resp.AppendError(nil, text))
		cl.endAfterReplies()
	case !silent && r.closesClient(err):
		w.fail(r, err)
	default:
		return false
	}
	cl.release()
	return true
}
