package proxy

import "errors"

// closeIfUnreachable closes the connection of a client whose command on plain keys has failed because their server
// cannot be reached, or has been held too long. That is how a client sees one Redis fail, and the workers of Celery and
// RQ, which reconnect then, exit at an error reply that they do not know. Rows keep their errors, which say whether a
// write may have been made.
func closeIfUnreachable(r *request, err error) {
	_, down := errors.AsType[*CacheDownError](err)
	ofRows := r.kind == kindRow || r.kind == kindWrite || r.kind == kindJoin && len(r.join.rows) > 0
	if cl := r.client; cl != nil && !ofRows && (down || err == errHeld || err == errOpening) {
		cl.noReply = true
		cl.conn.CloseAfterFlush(linger)
	}
}
