package plain

import (
	"bytes"
	"encoding/hex"
	"slices"

	"ringside/internal/enrolment"
	"ringside/internal/sql/bind"
	"ringside/internal/tabletoken"
	"ringside/shard/origin"
)

// This file works out from a statement what its triggers would report.

// Values is bind.KeyReader.Written for one execution of a statement.
type Values func(*bind.Proof) ([]bind.Key, bool)

// reportedKeys has the proof for each column of a reporter. The zero value says that a statement may lack its keys.
type reportedKeys struct {
	reporter string
	columns  []*bind.Proof
}

func newReportedKeys(statement *bind.PlainWrite, r origin.Reporter) reportedKeys {
	k := reportedKeys{reporter: r.ID}
	for _, column := range r.Columns {
		k.columns = append(k.columns, statement.Confine(column))
	}
	if slices.Contains(k.columns, nil) {
		return reportedKeys{}
	}
	return k
}

// Keys returns a notice of ringside.report that has at least the keys of all rows which an execution changes. The
// reporter is empty if they are unknown.
func (w *Write) Keys(values Values) (reporter string, detail []byte) {
	keys := [][]byte{nil}
	for i, proof := range w.keys.columns {
		ofColumn, known := values(proof)
		if !known || len(keys)*len(ofColumn) > bind.MaxValues {
			return "", nil
		}
		var longer [][]byte
		for _, key := range keys {
			if i > 0 {
				key = append(key, ',')
			}
			for _, value := range ofColumn {
				longer = append(longer, hex.AppendEncode(slices.Clip(key), value.Text))
			}
		}
		keys = longer
	}
	return w.keys.reporter, bytes.Join(keys, []byte(" "))
}

// endedTokens has the proof for each keyed column. The zero value says that a statement may lack their values.
type endedTokens struct {
	own     tabletoken.ID // empty if it is off
	columns []tabletoken.Column
	proofs  []*bind.Proof
}

func newEndedTokens(statement *bind.PlainWrite, table tabletoken.ID, k enrolment.Keying) (t endedTokens) {
	if !k.Only {
		t.own = table
	}
	for _, name := range k.Columns.Names() {
		t.columns = append(t.columns, table.Column(name))
		t.proofs = append(t.proofs, statement.Confine(name))
	}
	if slices.Contains(t.proofs, nil) {
		return endedTokens{}
	}
	return t
}

// allTokens returns the notice that ends all results of a table.
func allTokens(table tabletoken.ID, k enrolment.Keying) string {
	if k.Columns == "" {
		return string(table)
	}
	return string(table.Bulk() + table)
}

// Tokens returns the notice of the tokens that an execution is likely to end, or "". The trigger still reports them.
func (w *Write) Tokens(values Values) (message string) {
	message = string(w.tokens.own)
	for i, proof := range w.tokens.proofs {
		ofColumn, known := values(proof)
		if !known {
			return ""
		}
		for _, value := range ofColumn {
			message += string(w.tokens.columns[i].Of(value.Text))
		}
	}
	return message
}
