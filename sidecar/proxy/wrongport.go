package proxy

import (
	"bytes"
	"encoding/binary"

	"ringside/resp"
)

// wrongPort is the fields of a PostgreSQL ErrorResponse.
const wrongPort = "SFATAL\x00C08P01\x00Mthis is ringside's Redis port\x00" +
	"HConnect to postgres.listen of the sidecar's configuration.\x00\x00"

// answerPostgres tells a PostgreSQL client, in its own protocol, that it has the wrong port. Its first message has no
// line break, so each side would wait for the other for ever. in is an incomplete request; answerPostgres reports
// whether it was such a message.
func (cl *client) answerPostgres(in []byte) bool {
	const head = 8 // a length, which is below 65536, and a code
	if len(in) < head || in[0] != 0 || in[1] != 0 || cl.owed > 0 {
		return false
	}
	switch code := in[4:head]; {
	case bytes.HasPrefix(code, []byte{0x04, 0xd2, 0x16}): // SSLRequest or GSSENCRequest
		cl.conn.Write([]byte{'N'}) // libpq shows an error only after its StartupMessage
		cl.parser = resp.Parser{Limits: cl.parser.Limits, Unauthenticated: cl.parser.Unauthenticated}
	case bytes.HasPrefix(code, []byte{0, 3, 0}): // StartupMessage
		cl.conn.Write(append(binary.BigEndian.AppendUint32([]byte{'E'}, uint32(4+len(wrongPort))), wrongPort...))
		cl.endAfterReplies()
	default:
		return false
	}
	return true
}
