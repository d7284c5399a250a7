package proxy

import "testing"

func TestLatencyCountsEachRequestOnce(t *testing.T) {
	t.Parallel()
	b := start(t, 1, nil)
	w := b.dial()
	w.want("SET plain x", "+OK\r\n")
	w.want("GET plain", "$1\r\nx\r\n")
	got := b.server.Latency()
	var timed uint64
	for _, n := range got.Counts {
		timed += n
	}
	if timed < 2 || timed != b.server.Counts().Requests || len(got.Counts) != len(got.Bounds)+1 || got.Clients != 1 {
		t.Errorf("%+v", got)
	}
}
