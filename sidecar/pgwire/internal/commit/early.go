package commit

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"ringside/internal/sql/bind"
	"ringside/internal/sql/plan"
	"ringside/internal/sql/syntax"
	"ringside/internal/sql/wire"
	"ringside/internal/tabletoken"
	"ringside/shard/origin"
)

// This file has the cached rows of a transaction poisoned while the shard prepares its commit, which saves a round trip
// during which it would hold its locks. The keys are a guess, which the row service checks against the shard's report:
//
//   - After the client's last statement they are those that the shard has reported so far.
//   - Beside a statement in autocommit they are its literals and parameters, in the places in which the reported keys
//     were when a statement of its shape last committed. So the router need not know any keyspace's key.

// A guess is worth making only for a few keys, and a short statement.
const (
	maxNoticeBytes = 4 << 10
	maxOperands    = 64
	maxOperandSize = 256
)

// keyNotice is a notice by which a shard has reported keys. origin.Report.Note has its form.
type keyNotice struct{ code, reporter, keys string }

// keyNotices are those of a transaction in one session, unless there were too many.
type keyNotices struct {
	all   []keyNotice
	bytes int
}

func (n *keyNotices) add(code, reporter, keys []byte) {
	n.bytes += len(code) + len(reporter) + len(keys)
	if n.bytes > maxNoticeBytes {
		n.all = nil
	} else {
		n.all = append(n.all, keyNotice{string(code), string(reporter), string(keys)})
	}
}

// Operands are a statement's literals and parameters as a shard would report them in a key: in hexadecimal.
type Operands []string

// OperandsOf returns those of a write in autocommit, or nil if its commit could not guess keys from them.
func (c *Committer) OperandsOf(st *plan.Statement, text *syntax.Scanned, params *bind.Params) Operands {
	if _, reports := c.gates.avoided[st]; !reports {
		return nil
	}
	return operandsOf(text, params)
}

// operandsOf returns nil for a statement with too many. A value that it does not understand matches no key.
func operandsOf(text *syntax.Scanned, params *bind.Params) (all Operands) {
	if len(text.Literals)+len(params.Values) > maxOperands {
		return nil
	}
	add := func(value []byte) { all = append(all, hex.EncodeToString(value[:min(len(value), maxOperandSize)])) }
	for i := range text.Literals {
		add(bytes.Trim(text.LiteralText(int32(i)), "'"))
	}
	for i, value := range params.Values {
		if params.IsBinary(i) && i < len(params.Types) {
			value = textOf(value, params.Types[i])
		}
		add(value)
	}
	return all
}

// textOf converts a binary integer or uuid. The binary form of a text is that text.
func textOf(value []byte, oid uint32) []byte {
	const int2, uuid = 21, 2950
	switch {
	case oid == wire.OIDInt8 && len(value) == 8:
		return strconv.AppendInt(nil, int64(binary.BigEndian.Uint64(value)), 10)
	case oid == wire.OIDInt4 && len(value) == 4:
		return strconv.AppendInt(nil, int64(int32(binary.BigEndian.Uint32(value))), 10)
	case oid == int2 && len(value) == 2:
		return strconv.AppendInt(nil, int64(int16(binary.BigEndian.Uint16(value))), 10)
	case oid == uuid && len(value) == 16:
		return fmt.Appendf(nil, "%x-%x-%x-%x-%x", value[:4], value[4:6], value[6:8], value[8:10], value[10:])
	}
	return value
}

// keyPlace says which operands of a statement are the columns of one reported key.
type keyPlace struct {
	code, reporter string
	operands       []int
}

// placesOf returns nil unless all reported keys are made of operands. Of equal operands it takes the last, since a
// condition follows the assignments.
func (o Operands) placesOf(notices []keyNotice) (places []keyPlace) {
	for _, n := range notices {
		if n.code == tabletoken.NoticeCode {
			for _, id := range tabletoken.Split([]byte(n.reporter)) {
				place, found := o.placeOfToken(id)
				if !found {
					return nil
				}
				places = append(places, place)
			}
		}
		for key := range strings.FieldsSeq(n.keys) {
			place := keyPlace{code: n.code, reporter: n.reporter}
			for column := range strings.SplitSeq(key, ",") {
				i := len(o) - 1
				for i >= 0 && o[i] != column {
					i--
				}
				if i < 0 {
					return nil
				}
				place.operands = append(place.operands, i)
			}
			places = append(places, place)
		}
	}
	return places
}

// placeOfToken finds no bulk token: a wrong guess of one would invalidate all results of its table.
func (o Operands) placeOfToken(id tabletoken.ID) (place keyPlace, found bool) {
	place = keyPlace{code: tabletoken.NoticeCode, reporter: string(id)}
	if !id.IsValue() {
		return place, !id.IsBulk()
	}
	for i, operand := range slices.Backward(o) {
		if tokenLike(id, operand) == id {
			place.operands = []int{i}
			return place, true
		}
	}
	return place, false
}

// tokenLike returns the token of an operand in the column of another value's token.
func tokenLike(other tabletoken.ID, operand string) tabletoken.ID {
	value, _ := hex.DecodeString(operand) // operandsOf has encoded it
	return other.ColumnOfValue().Of(value)
}

// at is the reverse of placesOf.
func (o Operands) at(places []keyPlace) (notices []keyNotice) {
	for _, place := range places {
		columns := make([]string, len(place.operands))
		for i, operand := range place.operands {
			if operand >= len(o) {
				return nil
			}
			columns[i] = o[operand]
		}
		if place.code == tabletoken.NoticeCode && len(columns) > 0 {
			place.reporter, columns = string(tokenLike(tabletoken.ID(place.reporter), columns[0])), nil
		}
		notices = append(notices, keyNotice{place.code, place.reporter, strings.Join(columns, ",")})
	}
	return notices
}

// EarlyCommit is Rows.CommitSQL after a poison that was put early.
type EarlyCommit = func(context.Context, origin.ClientTx, *origin.Report) error

// earlyPoison is a goroutine that has poisoned a guess, or is doing so, and lifts what no commit has taken over.
type earlyPoison struct {
	commit chan EarlyCommit
	over   chan struct{}
}

// poisonEarly returns nil if there is no guess. Otherwise the caller must call end.
func (r *run) poisonEarly(b *Branch) *earlyPoison {
	notices := b.notices.all
	if b.Busy() {
		notices = r.Operands.at(r.gates.avoided[r.Last].places)
	}
	deps := &r.deps
	if len(notices) == 0 || deps.PoisonEarly == nil || b.Failed() || r.alters() {
		return nil
	}
	e, name := &earlyPoison{commit: make(chan EarlyCommit, 1), over: make(chan struct{})}, b.Shard()
	deps.Runner.Go(func(ctx context.Context) {
		defer close(e.commit)
		_ = deps.Panics.Run(func() { // it reports the panic, and the commit puts its own poison
			var guess origin.Report
			for _, n := range notices {
				guess.Note([]byte(n.code), []byte(n.reporter), []byte(n.keys))
			}
			commit, lift := deps.PoisonEarly(ctx, name, &guess)
			e.commit <- commit
			select {
			case <-e.over:
			case <-ctx.Done():
			}
			if ctx.Err() == nil { // otherwise a commit may still be using the poison, which expires
				lift()
			}
		})
	})
	deps.Runner.Yield()
	return e
}

// await returns nil if there is no early poison. It blocks, and is called off the loop.
func (e *earlyPoison) await() EarlyCommit {
	if e == nil {
		return nil
	}
	return <-e.commit
}

func (e *earlyPoison) end() {
	if e != nil {
		close(e.over)
	}
}
