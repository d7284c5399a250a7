package engine

import (
	"cmp"
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"ringside/internal/rig"
)

// A client sends the lines of a golden file. It writes each batch in one piece, so the sidecar finds all of it at once.
type client struct {
	*pgconn.HijackedConn
	prepared map[string]string // names by SQL
}

func dial(t *testing.T, dsn string) *client {
	t.Helper()
	conn, err := pgconn.Connect(t.Context(), dsn)
	rig.Must(t, err)
	rig.Must(t, conn.SyncConn(t.Context()))
	hijacked, err := conn.Hijack()
	rig.Must(t, err)
	t.Cleanup(func() { rig.Must(t, hijacked.Conn.Close()) })
	return &client{hijacked, map[string]string{}}
}

// An answer is what a client has got up to ReadyForQuery.
type answer struct {
	outcomes []string // command tags, and the error
	lastRow  []string
	failed   bool
}

func (a answer) String() string { return strings.Join(a.outcomes, ", ") }

// run sends a line in the notation of testdata/README.md. An error of the statement is part of the answer.
func (c *client) run(line string) (answer, error) {
	var batch []pgproto3.FrontendMessage
	for part := range strings.SplitSeq(line, ` \and `) {
		sql, command, _ := strings.Cut(part, ` \`)
		command, arguments, _ := strings.Cut(command, " ")
		bind := &pgproto3.Bind{}
		switch command {
		case "", "data":
			return c.exchange(strings.ReplaceAll(arguments, " ", "\n")+"\n", &pgproto3.Query{String: sql})
		case "bind":
			batch = append(batch, &pgproto3.Parse{Query: sql})
		case "prepared":
			if err := c.prepare(sql); err != nil {
				return answer{}, err
			}
			bind.PreparedStatement = c.prepared[sql]
		default:
			return answer{}, fmt.Errorf(`unknown command \%s`, command)
		}
		for value := range strings.FieldsSeq(arguments) {
			bind.Parameters = append(bind.Parameters, []byte(value))
		}
		batch = append(batch, bind, &pgproto3.Describe{ObjectType: 'P'}, &pgproto3.Execute{})
	}
	return c.exchange("", append(batch, &pgproto3.Sync{})...)
}

func (c *client) prepare(sql string) error {
	if c.prepared[sql] != "" {
		return nil
	}
	name := fmt.Sprint("statement", len(c.prepared))
	c.prepared[sql] = name
	return succeeded(c.exchange("", &pgproto3.Parse{Name: name, Query: sql}, &pgproto3.Sync{}))
}

// succeeded turns the failure of a statement into an error.
func succeeded(a answer, err error) error {
	if a.failed {
		return fmt.Errorf("unexpected answer: %v", a)
	}
	return err
}

// ping sends a lone Sync, which the sidecar answers by itself.
func (c *client) ping() error { return succeeded(c.exchange("", &pgproto3.Sync{})) }

var explainable = regexp.MustCompile(
	`^(/\*.*\*/ )?\(?(select|with|values|table|insert|update|delete|merge|declare) [^;]*$`)

// route returns what EXPLAIN (ROUTE) says of a line, or nothing if EXPLAIN does not take it.
func (c *client) route(line string) (string, error) {
	if !explainable.MatchString(line) || strings.Contains(line, `\and`) {
		return "", nil
	}
	a, err := c.run("explain (route) " + strings.Replace(line, `\prepared`, `\bind`, 1))
	return cmp.Or(strings.Join(a.lastRow, " | "), a.String()), err
}

func (c *client) send(messages ...pgproto3.FrontendMessage) error {
	for _, m := range messages {
		c.Frontend.Send(m)
	}
	return cmp.Or(c.Conn.SetDeadline(time.Now().Add(rig.Limit)), c.Frontend.Flush())
}

func (c *client) exchange(copyData string, batch ...pgproto3.FrontendMessage) (a answer, err error) {
	for err = c.send(batch...); err == nil; {
		var reply pgproto3.BackendMessage
		reply, err = c.Frontend.Receive()
		switch m := reply.(type) {
		case *pgproto3.CopyInResponse:
			err = c.send(&pgproto3.CopyData{Data: []byte(copyData)}, &pgproto3.CopyDone{})
		case *pgproto3.DataRow:
			a.lastRow = nil
			for _, value := range m.Values {
				a.lastRow = append(a.lastRow, cmp.Or(string(value), "-"))
			}
		case *pgproto3.CommandComplete:
			a.outcomes = append(a.outcomes, string(m.CommandTag))
		case *pgproto3.ErrorResponse:
			message := m.Message
			if m.File != "" { // its wording depends on the version
				message = "from PostgreSQL"
			}
			a.outcomes, a.failed = append(a.outcomes, fmt.Sprintf("ERROR %s (%s)", m.Code, message)), true
		case *pgproto3.ReadyForQuery:
			return a, nil
		}
	}
	return a, err
}
