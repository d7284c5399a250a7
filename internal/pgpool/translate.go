package pgpool

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"io"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"
)

const (
	headerSize = 5 // of a message: its type and its length
	readSize   = 8 << 10
	// statementCacheSize is pgx's default.
	statementCacheSize = 512
	// deallocateAllSQL is what pgx.Conn.DeallocateAll sends.
	deallocateAllSQL = "deallocate all"
)

var errMalformed = errors.New("malformed message of the PostgreSQL protocol")

// translator makes a connection to a transaction pooler behave like a session of its own. It lies between pgx and the
// socket, so that no statement can be sent without it. It costs no round trip, and changes two things:
//
//   - A transaction, implicit or not, begins with a prelude that applies the settings to that transaction.
//   - A named statement is kept here, and is parsed as the unnamed one each time it is used.
//
// pgx does not see the answers to what was added. Callers must keep to these rules:
//
//   - A transaction begins only after the previous one has been answered, and its level is read committed.
//   - The types of a statement's results do not depend on a table: the server cannot report that they have changed.
//   - There is no COPY FROM STDIN.
//
// Until it is enabled, it passes all bytes through.
type translator struct {
	r       io.Reader
	w       io.Writer
	enabled bool

	prelude []string // the statements that begin a transaction
	bare    bool     // transactions begin without the prelude for the time being

	statements map[string]*pgproto3.Parse // by the name that pgx has given them; their own Name is empty
	unnamed    string                     // which of them the server has parsed last in the open exchange

	exchanges     []*exchange // that have not been answered completely, the oldest first
	open          *exchange   // the last of them, until its Sync has been sent
	inTransaction bool        // by the last ReadyForQuery

	sending  []byte
	received bytes.Buffer // from the socket, and not yet looked at
	passed   bytes.Buffer // for pgx
}

// exchange is the messages up to a Sync or a Query, which the server answers up to a ReadyForQuery. It notes which
// answers are still to come. After an error, the server sends none of them.
type exchange struct {
	prelude   int               // statements of the prelude
	added     []bool            // for each Parse after the prelude: pgx has not sent it
	described []*pgproto3.Parse // for each Describe of a statement; nil for the unnamed one
}

// translateIfShared gives a translator to the one connection that is made with cc.
func translateIfShared(cc *pgx.ConnConfig) {
	// The other modes are a DSN's way to live with a pooler. One of them writes batches directly to the socket.
	cc.DefaultQueryExecMode = pgx.QueryExecModeCacheStatement
	if cc.StatementCacheCapacity <= 0 {
		cc.StatementCacheCapacity = statementCacheSize
	}
	var t *translator
	build, finish := cc.BuildFrontend, cc.AfterConnect
	cc.BuildFrontend = func(r io.Reader, w io.Writer) *pgproto3.Frontend { // once for each host that is tried
		t = &translator{r: r, w: w}
		return build(t, t)
	}
	cc.AfterConnect = func(ctx context.Context, conn *pgconn.PgConn) error {
		if err := finish(ctx, conn); err != nil {
			return err
		}
		if l := linkOf(conn); l.shared {
			t.enabled, t.statements, l.translator = true, map[string]*pgproto3.Parse{}, t
			t.prelude = l.prelude()
		}
		return nil
	}
}

// omitPrelude says whether the transactions on conn may go without their settings, where the defaults do no harm.
func omitPrelude(conn *pgx.Conn, omit bool) {
	if l := linkOf(conn.PgConn()); l.translator != nil {
		l.translator.bare = omit && l.defaults.harmless()
	}
}

// Write takes whole messages, as pgproto3.Frontend.Flush writes them.
func (t *translator) Write(b []byte) (int, error) {
	if !t.enabled {
		return t.w.Write(b)
	}
	t.sending = t.sending[:0]
	for rest := b; len(rest) > 0; {
		message := firstMessage(rest)
		if message == nil {
			return 0, errMalformed
		}
		if err := t.translate(message[0], message[headerSize:]); err != nil {
			return 0, err
		}
		rest = rest[len(message):]
	}
	if n, err := t.w.Write(t.sending); err != nil {
		return min(n, len(b)), err // pgx takes 0 to mean that nothing was sent
	}
	return len(b), nil
}

// firstMessage returns the message that b begins with, or nil if it is incomplete.
func firstMessage(b []byte) []byte {
	if len(b) < headerSize {
		return nil
	}
	size := max(1+int(binary.BigEndian.Uint32(b[1:])), headerSize)
	if len(b) < size {
		return nil
	}
	return b[:size]
}

// translate queues what stands for one message of pgx.
func (t *translator) translate(kind byte, body []byte) error {
	if kind == 'X' { // Terminate
		t.send(kind, body)
		return nil
	}
	var prelude []string
	if t.open == nil {
		if len(t.exchanges) == 0 && !t.inTransaction && !t.bare {
			prelude = t.prelude
		}
		t.open, t.unnamed = &exchange{prelude: len(prelude)}, ""
		t.exchanges = append(t.exchanges, t.open)
	}
	if kind == 'Q' {
		t.query(prelude, body)
		return nil
	}
	for _, sql := range prelude {
		err := errors.Join(t.encode(&pgproto3.Parse{Query: sql}), t.encode(&pgproto3.Bind{}), t.encode(&pgproto3.Execute{}))
		if err != nil {
			return err
		}
	}
	switch {
	case kind == 'P':
		return t.parse(body)
	case kind == 'B':
		return t.bind(body)
	case kind == 'D' && body[0] == 'S':
		return t.describe(body)
	case kind == 'C' && body[0] == 'S':
		delete(t.statements, string(body[1:len(body)-1]))
		t.unnamed, body = "", []byte("S\x00") // the name may be that of another client's statement
	case kind == 'S':
		t.open = nil
	}
	t.send(kind, body)
	return nil
}

func (t *translator) query(prelude []string, body []byte) {
	var before []byte
	for _, sql := range prelude {
		before = append(append(before, sql...), ';')
	}
	if string(body) == deallocateAllSQL+"\x00" { // the server has only the statements of other clients
		clear(t.statements)
		body = []byte{0}
	}
	t.send('Q', before, body)
	t.open = nil
}

func (t *translator) parse(body []byte) error {
	statement := &pgproto3.Parse{}
	if err := statement.Decode(body); err != nil {
		return err
	}
	if t.unnamed, statement.Name = statement.Name, ""; t.unnamed != "" {
		t.statements[t.unnamed] = statement
	}
	t.open.added = append(t.open.added, false)
	return t.encode(statement)
}

func (t *translator) bind(body []byte) error {
	portal, rest, _ := bytes.Cut(body, []byte{0})
	name, values, _ := bytes.Cut(rest, []byte{0})
	if _, err := t.use(name); err != nil {
		return err
	}
	t.send('B', portal, []byte{0, 0}, values)
	return nil
}

func (t *translator) describe(body []byte) error {
	statement, err := t.use(body[1 : len(body)-1])
	t.open.described = append(t.open.described, statement)
	t.send('D', []byte("S\x00"))
	return err
}

// use makes the named statement the server's unnamed one.
func (t *translator) use(name []byte) (*pgproto3.Parse, error) {
	statement := t.statements[string(name)]
	switch {
	case string(name) == t.unnamed:
		return statement, nil
	case statement == nil:
		return nil, errors.New("a statement is used that this connection has not prepared")
	}
	t.unnamed, t.open.added = string(name), append(t.open.added, true)
	return statement, t.encode(statement)
}

func (t *translator) encode(m pgproto3.FrontendMessage) (err error) {
	t.sending, err = m.Encode(t.sending)
	return err
}

// send queues a message whose body consists of these parts.
func (t *translator) send(kind byte, parts ...[]byte) {
	start := len(t.sending)
	t.sending = append(t.sending, kind, 0, 0, 0, 0)
	for _, part := range parts {
		t.sending = append(t.sending, part...)
	}
	binary.BigEndian.PutUint32(t.sending[start+1:], uint32(len(t.sending)-start-1))
}

// Read returns the server's messages, except the answers to those that Write has added. It loses nothing when it fails
// in the middle of a message, so it can be called again after a timeout.
func (t *translator) Read(b []byte) (int, error) {
	if !t.enabled {
		return t.r.Read(b)
	}
	for t.passed.Len() == 0 {
		t.received.Grow(readSize)
		free := t.received.AvailableBuffer()
		n, err := t.r.Read(free[:cap(free)])
		if n == 0 {
			return 0, err
		}
		t.received.Write(free[:n])
		for message := firstMessage(t.received.Bytes()); message != nil; message = firstMessage(t.received.Bytes()) {
			if t.isForPgx(message[0], message[headerSize:]) {
				t.passed.Write(message)
			}
			t.received.Next(len(message))
		}
	}
	return t.passed.Read(b)
}

// isForPgx takes note of a message of the server, and reports whether pgx expects it.
func (t *translator) isForPgx(kind byte, body []byte) bool {
	if len(t.exchanges) == 0 {
		return true
	}
	e := t.exchanges[0]
	switch {
	case kind == 'Z': // ReadyForQuery
		t.exchanges, t.inTransaction = t.exchanges[1:], string(body) != "I"
	case e.prelude > 0 && kind == 'C': // CommandComplete
		e.prelude--
		return false
	case e.prelude > 0: // all but ParseComplete, BindComplete, RowDescription and DataRow
		return kind != '1' && kind != '2' && kind != 'T' && kind != 'D'
	case kind == '1' && len(e.added) > 0:
		added := e.added[0]
		e.added = e.added[1:]
		return !added
	case kind == 't' && len(e.described) > 0:
		// pgx encodes arguments for these types from now on, so the server must not infer others after a migration.
		var types pgproto3.ParameterDescription
		if statement := e.described[0]; statement != nil && types.Decode(body) == nil {
			statement.ParameterOIDs = types.ParameterOIDs
		}
		e.described = e.described[1:]
	}
	return true
}
