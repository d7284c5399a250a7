package proxy

import (
	"crypto/tls"
	"errors"

	"ringside/internal/evloop"
	"ringside/internal/panics"
)

// A client of one Redis sees an outage as a closed connection. Its library then reconnects and repeats the commands
// that had no reply. At an error that it does not know, BullMQ gives up the completion of a job, which runs again, and
// the workers of Celery and RQ exit. See also stall.go.

// closesClient reports whether the request's client is closed in place of getting an error. Rows keep their errors,
// which say whether a write may have been made.
func (r *request) closesClient(err error) bool {
	cl := r.client
	if cl == nil || r.kind == kindRow || r.kind == kindWrite || r.kind == kindJoin && len(r.join.rows) > 0 {
		return false
	}
	down, isDown := errors.AsType[*CacheDownError](err)
	unreachable := isDown || err == errHeld || err == errOpening
	if cfg := &cl.worker.server.cfg; cfg.CloseUnreachable || !cfg.AutoUnreachable {
		return cfg.CloseUnreachable && unreachable
	}
	if !unreachable && err != errRingChanged || isNoOutage(err) {
		return false
	}
	if cl.affinity.several && isDown && errors.Is(down.Err, errReplyTimeout) {
		return false // its library would repeat a command that the server may still run
	}
	server := cl.worker.wholes.soleServer(cl.db)
	return server != "" && (!isDown || down.Server == server) && !cl.owesRowWrite()
}

// isNoOutage reports whether a failure is that of a setting, whose cause a closed connection would hide, or of the
// sidecar itself, after which a library must not repeat what the server has run.
func isNoOutage(err error) bool {
	_, panicked := errors.AsType[*panics.Error](err)
	_, login := errors.AsType[loginError](err)
	_, certificate := errors.AsType[*tls.CertificateVerificationError](err)
	return login || certificate || errors.Is(err, errForeign) || panicked || errors.Is(err, evloop.ErrPanic)
}

// loginError is a cache server's refusal of the sidecar's user.
type loginError struct{ error }

// owesRowWrite reports whether the client is owed the reply to a write of a row. Its library would repeat that write
// after a closed connection, though the shard has not failed.
func (cl *client) owesRowWrite() bool {
	for r := cl.head; r != nil && cl.writes == 0; r = r.next {
		if r.done && r.kind == kindAway && r.details != nil { // see finish
			return true
		}
	}
	return cl.writes > 0
}

// closeAt closes the client's connection when the turn of r's reply has come: it still gets the earlier replies. The
// caller completes r.
func (cl *client) closeAt(r *request) {
	cl.noReply = true
	if cl.head == r {
		cl.conn.CloseAfterFlush(linger)
		return
	}
	r.kind = kindClose
	if r.delayed { // there is no acknowledgement to delay, and finish would write the reply if r were first by then
		r.delayed = false
		cl.delayed--
		delete(cl.worker.near.waits, r)
	}
}
