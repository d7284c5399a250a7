package membership

import (
	"net"
	"strings"
	"testing"

	"ringside/internal/rig"
)

func encryption(mode Encryption) option {
	return func(_ *node, c *Config) { c.Keys, c.Encryption = [][]byte{key('k', 32)}, mode }
}

func plainText(*node, *Config) {}

// During each rolling restart two modes meet. Streams and packets must pass between them in both directions.
func TestNeighbouringEncryptionModesHearEachOther(t *testing.T) {
	for name, modes := range map[string][2]option{
		"plain text and accept": {plainText, encryption(AcceptEncrypted)},
		"accept and send":       {encryption(AcceptEncrypted), encryption(SendEncrypted)},
		"send and require":      {encryption(SendEncrypted), encryption(RequireEncrypted)},
	} {
		t.Run(name, func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T) {
				a := start(t, "a", modes[0])
				b := start(t, "b", modes[1], seeds(a.Addr()))
				stopTogether(t, []*node{a, b})
				rig.Await(t, "they have joined", func() bool { return a.sees("b", Alive) && b.sees("a", Alive) })
				for from, to := range map[*node]*node{a: b, b: a} {
					addr, err := net.ResolveUDPAddr("udp", to.Addr())
					if err != nil {
						t.Fatal(err)
					}
					_, err = from.ml.Load().Ping(to.name, addr)
					rig.Must(t, err)
				}
			})
		})
	}
}

func TestSkippingAnEncryptionModeLogsTheCure(t *testing.T) {
	for name, modes := range map[string][2]option{
		"require hears no plain text": {encryption(RequireEncrypted), encryption(AcceptEncrypted)},
		"send encrypts":               {plainText, encryption(SendEncrypted)},
	} {
		t.Run(name, func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T) {
				a := start(t, "a", modes[0])
				b := start(t, "b", modes[1], seeds(a.Addr()))
				stopTogether(t, []*node{a, b})
				rig.Await(t, "a logs the cure", func() bool { return strings.Contains(a.logs.String(), encryptionCure) })
				if alive := a.alive(); len(alive) != 1 {
					t.Errorf("a sees %v", alive)
				}
			})
		})
	}
}
