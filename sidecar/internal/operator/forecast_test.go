package operator

import (
	"errors"
	"testing"
	"time"

	"ringside/sidecar/admin"
	"ringside/sidecar/handover"
	"ringside/sidecar/topology"
)

func TestEstimateOfAHandover(t *testing.T) {
	quarter := handover.Progress{Scanned: 2000, Carried: 500}
	with := func(change func(*handover.Progress)) handover.Progress {
		h := quarter
		change(&h)
		return h
	}
	handed := with(func(h *handover.Progress) { h.Step = topology.Handed })
	for name, test := range map[string]struct {
		h       handover.Progress
		format  int
		keys    int64
		total   int64
		seconds float64
	}{
		"not begun":             {handover.Progress{}, 2, 10_000, -1, -1},
		"under way":             {quarter, 2, 10_000, 2500, 8},
		"nothing copied yet":    {handover.Progress{Scanned: 1000}, 2, 10_000, -1, 9},
		"the source is unknown": {quarter, 2, 0, -1, -1},
		"the source has shrunk": {quarter, 2, 1500, 500, 0},
		"failing":               {with(func(h *handover.Progress) { h.Err = errors.New("timeout") }), 2, 10_000, 2500, -1},
		"catching up":           {with(func(h *handover.Progress) { h.Rounds = 1 }), 2, 10_000, 500, 0},
		"cancelled":             {with(func(h *handover.Progress) { h.Step = topology.Cancelled }), 2, 10_000, -1, -1},
		"switched":              {handed, 2, 10_000, 500, 0},
		"format 1 moves later":  {handed, 1, 9500, 2500, 8},
	} {
		if total, seconds := estimate(test.h, test.format, test.keys, 1000); total != test.total || seconds != test.seconds {
			t.Errorf("%s: %d keys in %v s, want %d in %v s", name, total, seconds, test.total, test.seconds)
		}
	}
}

func TestRateOfAScan(t *testing.T) {
	began := time.Now()
	var s scanHistory
	for _, look := range []struct {
		second  time.Duration
		scanned int64
		rate    float64
	}{
		{0, 5000, 0}, // this sidecar has started in the middle
		{1, 6000, 1000},
		{2, 6000, 1000}, // another sidecar's driver reports only now and then
		{3, 8000, 1000},
		{30, 8000, 0}, // it stands still
		{31, 0, 0},    // it begins anew
		{33, 1000, 500},
	} {
		now := began.Add(look.second * time.Second)
		s = s.with(look.scanned, now)
		if got := s.rate(now); got != look.rate {
			t.Errorf("at second %d: %v, want %v", look.second, got, look.rate)
		}
	}
}

func TestHandoverSummary(t *testing.T) {
	for want, h := range map[string]admin.HandoverProgress{
		"copying":                              {Step: "open", Total: -1, ETA: -1},
		"copying, 200 so far":                  {Step: "open", Carried: 200, Total: -1, ETA: -1},
		"copying, 200 of about 900, 1m2s left": {Step: "open", Carried: 200, Total: 900, ETA: 61.2},
		"paused":                               {Step: "held", Carried: 900, Total: 900},
		"0 moved":                              {Step: "handed"},
		"200 moved of about 900, 7s left":      {Step: "handed", Carried: 200, Total: 900, ETA: 7},
		"cancelled":                            {Step: "cancelled", Total: -1, ETA: -1},
	} {
		if got := handoverSummary(h); got != want {
			t.Errorf("%q, want %q", got, want)
		}
	}
}
