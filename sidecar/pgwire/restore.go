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
	// noticeSent is true once the client has had the notice that ringside's objects are left out.
	noticeSent bool
	// largeObjects is the set of the OIDs of ringside's large objects, in decimal. It is nil until the dump names any
	// large object.
	largeObjects map[string]bool
	// open is the OID of the large object that the dump is writing at present, if that is one of ringside's own, whose
	// contents are discarded. Otherwise it is empty.
	open string
	// size is how many bytes have been discarded so far of the large object of ringside's that the dump is writing.
	size int
	// endsWithLineFeed is true if the last byte discarded from a large object of the dump is a line feed. ringside's
	// own large objects end with one, which helps to tell them from an application's.
	endsWithLineFeed bool
}

// These expressions match the result of headOf, for the statements that pg_dump writes.
var (
	// setsOwnSequence matches a call of setval on a sequence in the schema ringside. Its group is the name of the
	// sequence.
	setsOwnSequence = regexp.MustCompile(`^select pg_catalog \. setval \( '"?ringside"?\."?(\w+)"?'`)
	// namesLargeObject matches a statement about a large object. Its groups are the function's name after lo_, if it is
	// a call, and the OID.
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

// restoreFilter returns the filter that leaves ringside's own objects out of a dump that the client loads, and makes it
// at the first call. It returns nil if the client is not loading a dump. It also returns nil if the transaction has
// failed, and the filter then forgets the large object that was being written.
func (c *client) restoreFilter() *restoreFilter {
	if !c.IsRestoringDump() {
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

// query answers st, a statement of a Query, as successful without running it, if it concerns ringside's objects. It
// discards the data of such a COPY, and rules out a retry of the client's request. skipped is false if st must run as
// usual. It fails if st closes a large object whose discarded contents did not look like ringside's.
func (f *restoreFilter) query(w *worker, st *exec.Statement) (skipped bool, err error) {
	head := headOf(st.SQL)
	if skipped, err = f.skips(w, st, head); !skipped || err != nil {
		return false, err
	}
	w.ForbidRetry()
	if !f.noticeSent {
		f.noticeSent = true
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

// skips reports whether st, a statement of a dump, concerns ringside's own objects, and so must be left out of the
// restore. head has the first tokens of st, in lower case and separated by spaces. skips also keeps track of the large
// object that the statements open, write and close.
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

// These are the OIDs of lo_open, lo_close and lowrite, by which pg_restore writes a large object.
const (
	oidLoOpen  = 952
	oidLoClose = 953
	oidLoWrite = 955
)

// call answers the FunctionCall m as successful without running it, if it opens, writes or closes one of ringside's
// large objects. skipped is false if the call must run as usual. Closing fails if the discarded contents did not look
// like ringside's.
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
		w.ForbidRetry()
		w.Out.Write(wire.AppendMessage(nil, &pgproto3.FunctionCallResponse{Result: wire.Int4(uint32(result))}))
	}
	return skipped, err
}

// useLargeObject reports whether the large object oid, which the dump has just named, is ringside's. If so, and opens
// is true, the writes that follow are discarded. Otherwise they run as usual, whatever was open before. The first call
// asks the database for ringside's OIDs.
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

// discard notes that size more bytes were left out of the restore, from the large object of ringside's that the dump is
// writing. endsWithLineFeed is true if the last of them is a line feed.
func (f *restoreFilter) discard(size int, endsWithLineFeed bool) {
	if size > 0 {
		f.size += size
		f.endsWithLineFeed = endsWithLineFeed
	}
}

// closeLargeObject stops discarding the dump's writes to a large object that has one of ringside's OIDs. It fails
// unless the contents looked like ringside's own: two bytes for each of the 65,536 vnodes (hash buckets of shard keys),
// and then lines of text. In a dump of another database the same OID may be the application's, whose data must not be
// lost silently.
func (f *restoreFilter) closeLargeObject() error {
	const vnodeBytes = 2 << 16
	oid := f.open
	f.open = ""
	if f.size > vnodeBytes && f.endsWithLineFeed {
		return nil
	}
	return sqlerr.Refuse(sqlerr.NoPrivilege, "Restore into a new database directly, and then start ringside on it.",
		"large object %s cannot be restored: in this database its OID belongs to ringside", oid)
}

// discardCopy asks the client for the data of a COPY FROM STDIN, and drops that data.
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
