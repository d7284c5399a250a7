package network

import (
	"bytes"
	"encoding/binary"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"ringside/internal/rig"
	"ringside/internal/wait"
)

// A zone is what the name servers of a network answer. To make one of them dead, isolate its host.
type zone struct {
	mu    sync.Mutex
	addrs map[string][]netip.Addr
	delay time.Duration
}

func newZone() *zone { return &zone{addrs: map[string][]netip.Addr{}} }

// set replaces the addresses of a name. Without any, the name is unknown.
func (z *zone) set(name string, addrs ...netip.Addr) {
	z.mu.Lock()
	defer z.mu.Unlock()
	z.addrs[name] = addrs
}

// setDelay makes each answer take so long.
func (z *zone) setDelay(d time.Duration) {
	z.mu.Lock()
	defer z.mu.Unlock()
	z.delay = d
}

func (z *zone) lookup(name string) ([]netip.Addr, time.Duration) {
	z.mu.Lock()
	defer z.mu.Unlock()
	return z.addrs[name], z.delay
}

// serveOn answers on the host's UDP port 53 until the test ends.
func (z *zone) serveOn(h *host) {
	var conn *net.UDPConn
	rig.Must(h.t, h.Do(func() (err error) {
		conn, err = net.ListenUDP("udp", net.UDPAddrFromAddrPort(netip.AddrPortFrom(h.addr, 53)))
		return err
	}))
	var running sync.WaitGroup
	running.Go(func() {
		for {
			packet := make([]byte, 1500)
			size, client, err := conn.ReadFrom(packet)
			if err != nil {
				return
			}
			running.Go(func() {
				q := parseQuery(packet[:size])
				addrs, delay := z.lookup(q.name)
				if wait.Sleep(h.t.Context(), delay) == nil {
					_, _ = conn.WriteTo(q.reply(addrs), client) // the client asks again
				}
			})
		}
	})
	h.t.Cleanup(func() {
		rig.Must(h.t, conn.Close())
		running.Wait()
	})
}

// The numbers of RFC 1035 and RFC 3596.
const (
	headerSize      = 12
	typeA, typeAAAA = 1, 28
	classInternet   = 1
	replyFlags      = 0x8580              // an authoritative response of a recursive server
	nameError       = 3                   // NXDOMAIN
	questionName    = 0xc000 | headerSize // a pointer to the name in the question
)

type query struct {
	id, recordType uint16
	name           string
	question       []byte
}

// parseQuery trusts its input, since only the resolvers of the test's own programs reach the name servers.
func parseQuery(packet []byte) query {
	var labels []string
	at := headerSize
	for packet[at] != 0 {
		next := at + 1 + int(packet[at])
		labels = append(labels, string(bytes.ToLower(packet[at+1:next])))
		at = next
	}
	return query{
		id: binary.BigEndian.Uint16(packet), recordType: binary.BigEndian.Uint16(packet[at+1:]),
		name: strings.Join(labels, "."), question: packet[headerSize : at+5],
	}
}

func (q query) reply(addrs []netip.Addr) []byte {
	var records []byte
	var count uint16
	bits := map[uint16]int{typeA: 32, typeAAAA: 128}[q.recordType]
	for _, addr := range addrs {
		if addr.BitLen() == bits {
			records = appendWords(records, questionName, q.recordType, classInternet, 0, 0, uint16(bits/8)) // TTL 0
			records = append(records, addr.AsSlice()...)
			count++
		}
	}
	flags := uint16(replyFlags)
	if len(addrs) == 0 {
		flags |= nameError
	}
	return slices.Concat(appendWords(nil, q.id, flags, 1, count, 0, 0), q.question, records)
}

func appendWords(b []byte, words ...uint16) []byte {
	for _, word := range words {
		b = binary.BigEndian.AppendUint16(b, word)
	}
	return b
}
