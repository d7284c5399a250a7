package keycopy

import (
	"errors"
	"fmt"
	"testing"

	"github.com/redis/go-redis/v9"
)

// K4, K5, K6: the test interferes between two pieces.
func TestChangesBetweenPieces(t *testing.T) {
	p := newPair(t)
	cases := map[string]struct {
		interfere func(t *testing.T)
		want      error
	}{
		"key vanishes":      {func(t *testing.T) { run(t, p.from, "del K") }, nil},
		"key changes type":  {func(t *testing.T) { replaceByOtherType(t, p.from) }, ErrChanged},
		"staged is evicted": {func(t *testing.T) { do(t, p.to, "del", staged) }, ErrLost},
	}
	for kind, grow := range growers() {
		for name, c := range cases {
			t.Run(kind+"/"+name, func(t *testing.T) {
				p.reset(t)
				run(t, p.from, times(1, 600, grow))
				pieces := 0
				result, err := p.stage(t, Options{PieceBytes: 200, OnPiece: func() {
					if pieces++; pieces == 2 {
						c.interfere(t)
					}
				}})
				if !errors.Is(err, c.want) || result != (Result{}) {
					t.Errorf("Stage = %+v, %v; want the error %v", result, err, c.want)
				}
				p.wantNothingStaged(t)
			})
		}
	}
}

func replaceByOtherType(t *testing.T, c *redis.Client) {
	if do(t, c, "type", key) == "string" {
		run(t, c, "del K; rpush K other")
	} else {
		run(t, c, "set K other")
	}
}

// K4: whichever stream command meets the missing key, the error names the loss.
func TestStagedStreamIsLostAtAnyPiece(t *testing.T) {
	p := newPair(t)
	run(t, p.from, "xadd K 1 f v; xadd K 2 f v; xgroup create K g 0; xreadgroup group g c streams K >")
	total := 0
	p.wantExactCopy(t, Options{PieceBytes: 1, OnPiece: func() { total++ }})
	for at := 1; at < total; at++ {
		pieces := 0
		_, err := p.stage(t, Options{PieceBytes: 1, OnPiece: func() {
			if pieces++; pieces == at {
				do(t, p.to, "del", staged)
			}
		}})
		wantServerError(t, err, true, ErrLost.Error())
		p.wantNothingStaged(t)
	}
}

// K6: the key grows after each piece by more than the piece.
func TestEndsUnderConstantAppends(t *testing.T) {
	p := newPair(t)
	scripts := growers()
	scripts["pending"] = scripts["stream"] + "; xreadgroup group g c streams K >"
	for kind, grow := range scripts {
		t.Run(kind, func(t *testing.T) {
			p.reset(t)
			if kind == "pending" {
				run(t, p.from, "xgroup create K g 0 mkstream")
			}
			run(t, p.from, times(1, 600, grow))
			pieces := 0
			result, err := p.stage(t, Options{PieceBytes: 1000, OnPiece: func() {
				if pieces++; pieces > 500 {
					t.Fatal("Stage does not end")
				}
				run(t, p.from, times(1000*pieces, 150, grow))
			}})
			if !result.Found && !errors.Is(err, ErrChanged) {
				t.Errorf("Stage = %+v, %v", result, err)
			}
		})
	}
}

// K6: a change before any one read gives a copy or ErrChanged, and blames no server.
func TestChangesBeforeAnyRead(t *testing.T) {
	p := newPair(t)
	stream := times(1, 16, "xadd K #-0 field "+fmt.Sprintf("%050d", 0)) + readByBoth
	cases := map[string]struct{ value, change string }{
		"string shrinks":  {"setrange K 2000 x", "set K short"},
		"list shrinks":    {times(1, 200, "rpush K element#"), "ltrim K 0 0"},
		"stream trimmed":  {stream, "xtrim K maxlen 0"},
		"stream replaced": {stream, "del K;" + times(1, 40, "xadd K 0-# f v") + readByBoth},
		"group destroyed": {stream, "xgroup destroy K g"},
		"entries acked":   {stream, times(1, 16, "xack K g #-0")},
		"entries claimed": {stream, times(1, 16, "xclaim K g new 0 #-0")},
	}
	for name, c := range cases {
		t.Run(name, func(t *testing.T) {
			var reads, at int
			changing := pair{tapped(t, p.from, func(_ []redis.Cmder, send func() error) error {
				if reads++; reads == at {
					run(t, p.from, c.change)
				}
				return send()
			}), p.to}
			for at = 1; at <= reads+1; at++ {
				p.reset(t)
				run(t, p.from, c.value)
				reads = 0
				result, err := changing.stage(t, Options{PieceBytes: 500})
				if !result.Found && !errors.Is(err, ErrChanged) {
					t.Errorf("change before read %d: Stage = %+v, %v", at, result, err)
				}
			}
		})
	}
}
