package pgwire

import (
	"encoding/binary"
	"regexp"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/pgproto3"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/exec"
	"ringside/internal/sql/plan"
	"ringside/internal/sql/sqlerr"
	"ringside/internal/sql/syntax"
	"ringside/internal/sql/wire"
)

// restoreFilter leaves ringside's own objects out of a dump that a client loads. The dump has them as they once were,
// perhaps in another cluster, and the sidecars need them as they are. An error would end the restore, so the filter
// answers their statements as successful. The sidecars give the restored tables their triggers again.
type restoreFilter struct {
	told         bool            // the client has had the notice
	largeObjects map[string]bool // ringside's, by OID; nil until a statement names any large object
	open         string          // the one of them whose contents are arriving; empty: none
	size         int             // of those so far
	endsAsOwn    bool            // their last byte is a line feed
}

// These match the result of headOf, for what pg_dump writes.
var (
	setsOwnSequence  = regexp.MustCompile(`^select pg_catalog \. setval \( '"?ringside"?\."?(\w+)"?'`)
	namesLargeObject = regexp.MustCompile(
		`^(?:select pg_catalog \. lo_(create|open|unlink) [^']*'|(?:alter|comment|grant|revoke) [^']*large object )(\d+)`)
)

// headOf returns the first tokens of a statement, in lower case and with spaces between them.
func headOf(sql []byte) string {
	const maxTokens = 20
	var head []string
	lexer := syntax.NewLexer(sql, false)
	for t := lexer.Next(); t.Kind != syntax.EndToken && len(head) < maxTokens; t = lexer.Next() {
		head = append(head, string(t.Text()))
	}
	return syntax.LowerASCII(strings.Join(head, " "))
}

// restoreFilter returns nil unless the client is loading a dump, in a transaction that can go on.
func (c *client) restoreFilter() *restoreFilter {
	if !c.Restores() {
		return nil
	}
	if c.restore == nil {
		c.restore = &restoreFilter{}
	}
	if c.Transaction().Usable() != nil {
		c.restore.open = ""
		return nil
	}
	return c.restore
}

// query answers a statement of a Query, if it concerns ringside's objects.
func (f *restoreFilter) query(w *worker, st *exec.Statement) (skipped bool, err error) {
	head := headOf(st.SQL)
	if skipped, err = f.skips(w, st, head); !skipped || err != nil {
		return false, err
	}
	w.Unmark()
	if !f.told {
		f.told = true
		w.Out.WriteReport("NOTICE", sqlerr.Refuse("00000", "", "ringside's own objects are left out of the restore"))
	}
	if st.Plan.Effects.Has(bind.CopyIn) {
		if err := discardCopy(w); err != nil {
			return true, err
		}
	}
	tag, _, _ := strings.Cut(head, " ")
	switch tag {
	case "insert":
		tag += " 0 0"
	case "copy", "select":
		tag += " 0"
	}
	w.Out.WriteComplete(strings.ToUpper(tag))
	return true, nil
}

func (f *restoreFilter) skips(w *worker, st *exec.Statement, head string) (bool, error) {
	if st.Plan.Own.IsAsInDump() {
		return true, nil
	}
	if m := setsOwnSequence.FindStringSubmatch(head); m != nil {
		return plan.IsOwnRelation(m[1]), nil
	}
	if m := namesLargeObject.FindStringSubmatch(head); m != nil {
		return f.useLargeObject(w, m[2], m[1] == "open")
	}
	switch {
	case f.open != "" && st.Plan.Calls("lowrite"):
		_, digits, _ := strings.Cut(head, `\x`)
		digits, _, _ = strings.Cut(digits, "'")
		f.discard(len(digits)/2, strings.HasSuffix(digits, "0a"))
		return true, nil
	case f.open != "" && st.Plan.Calls("lo_close"):
		return true, f.closeLargeObject()
	}
	return false, nil
}

// The OIDs of the functions by which pg_restore writes a large object.
const (
	oidLoOpen  = 952
	oidLoClose = 953
	oidLoWrite = 955
)

// call is query for a FunctionCall.
func (f *restoreFilter) call(w *worker, m wire.Message) (skipped bool, err error) {
	body := m.Body()
	function := body.Uint32()
	body.Formats(nil)
	arguments := body.Values(nil)
	result := 0
	switch {
	case function == oidLoOpen && len(arguments) == 2 && len(arguments[0]) == 4:
		oid := strconv.FormatUint(uint64(binary.BigEndian.Uint32(arguments[0])), 10)
		skipped, err = f.useLargeObject(w, oid, true)
	case function == oidLoWrite && f.open != "" && len(arguments) == 2:
		skipped = true
		result = len(arguments[1])
		f.discard(result, result > 0 && arguments[1][result-1] == '\n')
	case function == oidLoClose && f.open != "":
		skipped, err = true, f.closeLargeObject()
	}
	if skipped && err == nil {
		w.Unmark()
		w.Out.Write(wire.AppendMessage(nil, &pgproto3.FunctionCallResponse{Result: wire.Int4(uint32(result))}))
	}
	return skipped, err
}

// useLargeObject reports whether a large object is ringside's.
func (f *restoreFilter) useLargeObject(w *worker, oid string, opens bool) (own bool, err error) {
	if f.largeObjects == nil {
		f.largeObjects, err = w.c.Transaction().OwnLargeObjects()
	}
	f.open = ""
	f.size = 0
	if opens && f.largeObjects[oid] {
		f.open = oid
	}
	return f.largeObjects[oid], err
}

func (f *restoreFilter) discard(size int, endsAsOwn bool) {
	if size > 0 {
		f.size += size
		f.endsAsOwn = endsAsOwn
	}
}

// closeLargeObject fails unless the contents have the form of ringside's: two bytes for each vnode, and then lines. In
// a dump of another database the same OID may be the application's, which must not be lost silently.
func (f *restoreFilter) closeLargeObject() error {
	const vnodeBytes = 2 << 16
	oid := f.open
	f.open = ""
	if f.size > vnodeBytes && f.endsAsOwn {
		return nil
	}
	return sqlerr.Refuse(sqlerr.NoPrivilege, "Restore into a new database directly, and then start ringside on it.",
		"large object %s cannot be restored: in this database its OID belongs to ringside", oid)
}

// discardCopy asks for the data of a COPY FROM STDIN, and drops it.
func discardCopy(w *worker) error {
	w.Out.Write(wire.AppendMessage(nil, &pgproto3.CopyInResponse{}))
	w.Out.Release()
	for {
		m, err := w.next()
		switch {
		case err != nil:
			return err
		case !w.c.isCopyMessage(m):
		case m.Kind() == wire.CopyDone:
			return nil
		case m.Kind() == wire.CopyFail:
			return sqlerr.Refuse(sqlerr.Cancelled, "", "COPY from stdin failed")
		}
	}
}
