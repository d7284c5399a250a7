package engine

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/jackc/pgx/v5/pgtype"

	"ringside/internal/pgcatalog"
)

// A formatter prints requests as the golden files have them.
type formatter struct {
	legend *strings.Replacer
	masks  []mask
	types  *pgtype.Map
}

// A mask replaces a value that differs from run to run.
type mask struct {
	pattern *regexp.Regexp
	with    string
}

func newFormatter(t *testing.T) formatter {
	f := formatter{types: pgtype.NewMap()}
	pairs := []string{
		strings.Join(strings.Fields(pgcatalog.ClientChangesSQL), " "), "<CATALOG>",
		strings.Join(strings.Fields(pgcatalog.DefinitionsSQL), " "), "<DEFINITIONS>",
	}
	readEntries(t, "testdata/legend.txt", func(name, text string) { pairs = append(pairs, text, name) })
	f.legend = strings.NewReplacer(pairs...)
	readEntries(t, "testdata/masks.txt", func(pattern, with string) {
		f.masks = append(f.masks, mask{regexp.MustCompile(pattern), with})
	})
	return f
}

// readEntries calls each with the first line and the rest of each paragraph that is no comment.
func readEntries(t *testing.T, path string, each func(head, rest string)) {
	for entry := range strings.SplitSeq(readFile(t, path), "\n\n") {
		if head, rest, _ := strings.Cut(entry, "\n"); !strings.HasPrefix(head, "#") {
			each(head, strings.Join(strings.Fields(rest), " "))
		}
	}
}

// formatRound prints a round without its number. Shards that are sent the same share their lines.
func (f formatter) formatRound(sent round) (lines []string) {
	var texts []string
	shards := map[string][]string{}
	for _, shard := range slices.Sorted(maps.Keys(sent)) {
		text := f.formatRequests(sent[shard])
		if shards[text] = append(shards[text], shard); text != "" && !slices.Contains(texts, text) {
			texts = append(texts, text)
		}
	}
	for _, text := range texts {
		label := strings.Join(shards[text], ",")
		for line := range strings.SplitSeq(text, "\n") {
			lines, label = append(lines, fmt.Sprintf("%-8s  %s", label, line)), ""
		}
	}
	return lines
}

// formatRequests begins a line with each message that has SQL or data.
func (f formatter) formatRequests(requests []*request) string {
	var text string
	for i, r := range requests {
		switch {
		case i == 0:
		case r.is("PBQd"), r.revalidates():
			text += "\n"
		default:
			text += " | "
		}
		text += strings.Join(strings.Fields(f.formatRequest(r)), " ")
	}
	return f.legend.Replace(f.mask(text))
}

var requestNames = map[byte]string{
	'P': "Parse", 'B': "Bind", 'D': "Describe", 'E': "Execute", 'C': "Close", 'S': "Sync", 'H': "Flush", 'Q': "Query",
	'd': "CopyData", 'c': "CopyDone", 'f': "CopyFail", 'F': "FunctionCall", 'X': "Terminate",
}

func (f formatter) formatRequest(r *request) string {
	var detail string
	switch body := r.body(); {
	case r.is("Q"):
		detail = cString(body)
	case r.is("P") && r.statement.Name != "":
		detail = "named " + r.statement.Query
	case r.is("P"):
		detail = r.statement.Query
	case r.is("B"):
		detail = f.formatBind(r)
	case r.revalidates():
		detail = r.statement.Query
	case r.is("DC") && body[0] == 'S':
		detail = "statement"
	case r.is("E"):
		if limit := binary.BigEndian.Uint32(body[len(body)-4:]); limit > 0 {
			detail = fmt.Sprint(limit, " rows")
		}
	case r.is("d"):
		detail = strconv.Quote(string(body))
	}
	return requestNames[r.frame[0]] + " " + detail
}

// revalidates reports whether a request is a Describe that is sent for its locks.
func (r *request) revalidates() bool {
	if !r.is("D") || r.body()[0] != 'S' || r.statement == nil {
		return false
	}
	sql := r.statement.Query
	return strings.HasSuffix(sql, " ringside.rest") || strings.HasPrefix(sql, "explain delete from only ")
}

// formatBind prints the SQL of a named statement in place of the name, which depends on the session's history.
func (f formatter) formatBind(r *request) (text string) {
	var bind pgproto3.Bind
	if err := bind.Decode(r.body()); err != nil {
		return err.Error()
	}
	if bind.PreparedStatement != "" {
		text = r.statement.Query
	}
	types, formats := make([]uint32, len(bind.Parameters)), bind.ParameterFormatCodes
	copy(types, r.statement.ParameterOIDs)
	var values []string
	for i, value := range bind.Parameters {
		if value != nil && (len(formats) == 0 || formats[min(i, len(formats)-1)] == pgtype.TextFormatCode) {
			values = append(values, "'"+string(value)+"'")
		} else {
			values = append(values, f.formatBinary(types[i], value))
		}
	}
	if strings.Contains(r.statement.Query, "hold_key_stamps(") && values[1] != "NULL" {
		values[1] = "<random>"
	}
	if values != nil {
		text += " [" + strings.Join(values, ", ") + "]"
	}
	return text
}

// firstUserOID is the first OID that differs between databases.
const firstUserOID = 16384

// byteaArrayHeader identifies such an array in a parameter whose type the sidecar leaves to the server.
var byteaArrayHeader = []byte{3: 1, 11: pgtype.ByteaOID}

func (f formatter) formatBinary(oid uint32, value []byte) string {
	known, ok := f.types.TypeForOID(oid)
	switch {
	case value == nil:
		return "NULL"
	case oid == pgtype.VarbitOID:
		return fmt.Sprintf("<%d bits>", binary.BigEndian.Uint32(value))
	case oid == pgtype.ByteaOID && len(value) == sha256.Size:
		return "<digest>"
	case oid == pgtype.TimestamptzOID:
		return "<time>"
	case oid == pgtype.OIDOID && binary.BigEndian.Uint32(value) >= firstUserOID:
		return "<oid>"
	case !ok && bytes.HasPrefix(value, byteaArrayHeader):
		return f.formatArray(pgtype.ByteaOID, value)
	case !ok || oid == pgtype.ByteaOID:
		if text := string(value); strconv.CanBackquote(text) {
			return text
		}
		return strconv.Quote(string(value))
	}
	if array, ok := known.Codec.(*pgtype.ArrayCodec); ok {
		return f.formatArray(array.ElementType.OID, value)
	}
	decoded, err := known.Codec.DecodeDatabaseSQLValue(f.types, oid, pgtype.BinaryFormatCode, value)
	if err != nil {
		return err.Error()
	}
	return fmt.Sprint(decoded)
}

// formatArray sorts the elements, since a server may return the rows that they come from in any order.
func (f formatter) formatArray(element uint32, array []byte) string {
	var elements []string
	dimensions := binary.BigEndian.Uint32(array)
	for rest := array[12+8*dimensions:]; len(rest) > 0; {
		var value []byte
		if size := int32(binary.BigEndian.Uint32(rest)); size >= 0 {
			value = rest[4 : 4+size]
		}
		elements, rest = append(elements, f.formatBinary(element, value)), rest[4+len(value):]
	}
	slices.Sort(elements)
	return "{" + strings.Join(elements, ",") + "}"
}

var decision = regexp.MustCompile(`ringside\.decide\(\d+, '(\w+)'\)`)

func (f formatter) mask(text string) string {
	for _, m := range f.masks {
		text = m.pattern.ReplaceAllString(text, m.with)
	}
	return decision.ReplaceAllStringFunc(text, func(call string) string {
		changes, err := hex.DecodeString(decision.FindStringSubmatch(call)[1])
		if err != nil {
			return call
		}
		return fmt.Sprintf("ringside.decide(<epoch>, <hex of %s>)", changes)
	})
}
