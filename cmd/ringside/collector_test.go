package main

import "testing"

func TestCollectAt(t *testing.T) {
	for live, want := range map[uint64]int{
		0: 400, 1 << 20: 400, 4 << 20: 200, 8 << 20: 100, 128 << 20: 100, 160 << 20: 80, 256 << 20: 50, 1 << 30: 50,
	} {
		if got := collectAt(live); got != want {
			t.Errorf("%d live bytes may grow by %d %%, want %d", live, got, want)
		}
	}
}
