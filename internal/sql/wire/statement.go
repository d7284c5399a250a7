package wire

import (
	"crypto/sha256"
	"hash/crc32"
	"time"
)

// Statement is what a server is given to parse.
type Statement struct {
	SQL   []byte
	Types []uint32 // of its parameters, as declared

	Named     bool      // sessions keep it prepared
	Key       Key       // of a named statement
	ResultKey Key       // of a named SELECT: like Key, without comments and the client's custom settings
	Inferred  []uint32  // the types of its parameters, as a server has described them
	Signature Signature // that the client was told at its Parse; 0 until the server has answered
	Added     int       // parameters at the end that are the sidecar's own, and no part of the signature

	// ParsedUnder is SQL that gives a transaction the settings by which the client's Parse has read the literals, if any
	// matter. RunsUnder is the same for the session's present settings, if those differ.
	ParsedUnder, RunsUnder string
	// NotBefore keeps a client's named statement from what a session has parsed earlier under the same Key.
	NotBefore time.Time
	// Recalled is when the client's Parse was answered without a server; zero: it was not.
	Recalled time.Time
}

// Adopt takes the two answers to a Describe of the statement as what its client was told.
func (st *Statement) Adopt(description []byte) {
	st.Signature = SignatureOf(description)
	if st.Named {
		body := Message(description[:Size(description)]).Body()
		st.Inferred = body.Types(nil)
	}
}

// Own returns one of the sidecar's own statements, which sessions keep prepared.
func Own(sql string) *Statement {
	return &Statement{SQL: []byte(sql), Named: true, Key: KeyOf([]byte(sql), nil, "own")}
}

// ParameterTypes returns the best knowledge of the types in which the client sends its parameters.
func (st *Statement) ParameterTypes() []uint32 {
	if st.Inferred != nil {
		return st.Inferred
	}
	return st.Types
}

// Key is equal for statements that may share one prepared statement.
type Key [16]byte

// KeyOf includes the client's settings, because a server reads literals by them when it parses.
func KeyOf(sql []byte, types []uint32, settings string) (key Key) {
	h := sha256.New()
	h.Write(appendText(AppendTypes(nil, types), settings))
	h.Write(sql)
	copy(key[:], h.Sum(nil))
	return key
}

// Signature stands for the types of a statement's parameters and results. It is equal on all shards and sidecars.
type Signature uint64

// SignatureOf takes a ParameterDescription with the message that follows it.
func SignatureOf(description []byte) Signature {
	params := description[:Size(description)]
	return Signature(0).With(params, 0).With(description[len(params):], 0)
}

// with is a step of FNV-1a.
func (s Signature) with(n uint32) Signature {
	const prime = 1099511628211
	for shift := 0; shift < 32; shift += 8 {
		s = (s ^ Signature(byte(n>>shift))) * prime
	}
	return max(s, 1)
}

// With adds one of the server's two answers to Describe. It leaves out the last added parameters.
func (s Signature) With(m Message, added int) Signature {
	body := m.Body()
	s = s.with(uint32(m.Kind()))
	count := body.Count()
	if m.Kind() == ParameterDescription {
		count -= added
	}
	for range count {
		if m.Kind() == RowDescription {
			s = s.with(crc32.ChecksumIEEE(body.Text()))
			body.Bytes(6) // the table and its column, whose numbers differ from shard to shard
		}
		s = s.with(min(body.Uint32(), FirstUserOID))
		if m.Kind() == RowDescription {
			body.Bytes(8) // size, modifier and format
		}
	}
	return s
}
