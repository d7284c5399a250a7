package proxy

import (
	"bytes"
	"context"
	"encoding/binary"
	"io"
	"net"
	"slices"
	"strings"
	"testing"

	"ringside/internal/rig"
)

// answerWithLoopbacks answers one DNS query on a stream: every name has the addresses ::1 and 127.0.0.1.
func answerWithLoopbacks(conn net.Conn) {
	defer conn.Close()
	var size uint16
	if binary.Read(conn, binary.BigEndian, &size) != nil {
		return
	}
	query := make([]byte, size)
	if _, err := io.ReadFull(conn, query); err != nil {
		return
	}
	const header, typeA = 12, 1
	nameEnd := header + bytes.IndexByte(query[header:], 0) + 1
	question, ip := query[header:nameEnd+4], net.IPv6loopback
	if query[nameEnd+1] == typeA {
		ip = net.IP{127, 0, 0, 1}
	}
	oneAnswer, ttlAndLength := []byte{0x81, 0x80, 0, 1, 0, 1, 0, 0, 0, 0}, []byte{0, 0, 0, 0, 0, byte(len(ip))}
	reply := slices.Concat(query[:2], oneAnswer, question, question, ttlAndLength, ip)
	_, _ = conn.Write(append(binary.BigEndian.AppendUint16(nil, uint16(len(reply))), reply...)) // the lookup reports it
}

func TestANameLeadsToTheAddressThatAccepts(t *testing.T) {
	resolver := &net.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (net.Conn, error) {
		client, server := net.Pipe()
		go answerWithLoopbacks(server)
		return client, nil
	}}
	listener, err := net.Listen("tcp4", "127.0.0.1:0")
	rig.Must(t, err)
	want := listener.Addr().String()
	name := strings.Replace(want, "127.0.0.1", "cache.test.", 1)
	if got, err := resolve(t.Context(), resolver, name, rig.Limit); got != want {
		t.Errorf("got %q, %v, want %s", got, err, want)
	}
	rig.Must(t, listener.Close())
	if got, err := resolve(t.Context(), resolver, name, rig.Limit); err == nil {
		t.Errorf("got %s, where nothing listens", got)
	}
}
