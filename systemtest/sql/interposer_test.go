package sql

import (
	"bytes"
	"encoding/binary"
	"io"
	"sync"

	"github.com/jackc/pgx/v5/pgproto3"

	"ringside/internal/rig"
)

// An interposer lets a test act between two statements that a sidecar sends to a shard, also within one round trip.
// It follows the sessions of the role app, of which one at a time may be in use.
type interposer struct {
	mu     sync.Mutex
	before int    // how many statements pass before act
	act    func() // nil: all pass
}

// arm has act called when a session has run n further statements, and before it gets the next.
func (p *interposer) arm(n int, act func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.before, p.act = n, act
}

// disarm reports whether act has been called.
func (p *interposer) disarm() (acted bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	acted, p.act = p.act == nil, nil
	return acted
}

// due counts a statement, and returns what has to precede it, or nil.
func (p *interposer) due() (act func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.before--
	if p.before < 0 {
		act, p.act = p.act, nil
	}
	return act
}

// The interposer knows that a server has run all it was sent by the answer to a probe, which the sidecar never sees.
var (
	probeTypes = []uint32{1186, 600, 1186, 600}
	probe      = encodeAll(&pgproto3.Parse{Name: "probe", ParameterOIDs: probeTypes}, msgDescribe('S', "probe"),
		msgClose('S', "probe"), &pgproto3.Flush{})
	probeAnswer = encodeAll(&pgproto3.ParseComplete{}, &pgproto3.ParameterDescription{ParameterOIDs: probeTypes},
		&pgproto3.NoData{}, &pgproto3.CloseComplete{})
)

func encodeAll(messages ...pgproto3.Message) (encoded []byte) {
	for _, m := range messages {
		encoded, _ = m.Encode(encoded) // these are short
	}
	return encoded
}

// interposed is one connection.
type interposed struct {
	*interposer
	probing  chan struct{} // has an element while the answers are held back
	answered chan struct{}
}

func (p *interposer) tap() (toServer, toClient rig.Copier) {
	c := interposed{interposer: p, probing: make(chan struct{}, 1), answered: make(chan struct{})}
	return c.copyRequests, c.copyAnswers
}

func (c interposed) copyRequests(server io.Writer, src io.Reader) error {
	first := make([]byte, 4096)
	n, err := src.Read(first)
	if _, failed := server.Write(first[:n]); err != nil || failed != nil {
		return failed
	}
	if !bytes.Contains(first[:n], []byte("user\x00app\x00")) {
		_, err := io.Copy(server, src)
		return err
	}
	for header := make([]byte, 5); ; {
		if _, err := io.ReadFull(src, header); err != nil {
			return nil
		}
		message := append(bytes.Clone(header), make([]byte, binary.BigEndian.Uint32(header[1:])-4)...)
		if _, err := io.ReadFull(src, message[len(header):]); err != nil {
			return err
		}
		if isStatement(message) {
			c.interpose(server)
		}
		if _, err := server.Write(message); err != nil {
			return err
		}
	}
}

// isStatement also takes the Describe of a statement for one, since that has locks.
func isStatement(message []byte) bool {
	return message[0] == 'B' || message[0] == 'Q' || message[0] == 'D' && message[5] == 'S'
}

func (c interposed) interpose(server io.Writer) {
	act := c.due()
	if act == nil {
		return
	}
	c.probing <- struct{}{}
	if _, err := server.Write(probe); err == nil {
		<-c.answered
		act()
	}
}

func (c interposed) copyAnswers(sidecar io.Writer, src io.Reader) error {
	defer close(c.answered)
	var held []byte
	for chunk := make([]byte, 64<<10); ; {
		n, err := src.Read(chunk)
		if err != nil {
			return nil
		}
		held = append(held, chunk[:n]...)
		if len(c.probing) > 0 {
			var whole bool
			if held, whole = bytes.CutSuffix(held, probeAnswer); !whole {
				continue
			}
			<-c.probing
			c.answered <- struct{}{}
		}
		if _, err := sidecar.Write(held); err != nil {
			return err
		}
		held = held[:0]
	}
}
