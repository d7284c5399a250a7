package proxy

import (
	"reflect"
	"runtime"
	"testing"
)

func TestAHitTouchesThreeCacheLines(t *testing.T) {
	const line = 64
	if size := reflect.TypeFor[request]().Size(); size > line {
		t.Errorf("a request has %d bytes", size)
	}
	for range 16 {
		r := new(detailedRequest)
		start, firstUnused := reflect.ValueOf(r).Pointer(), reflect.ValueOf(&r.details.back).Pointer()
		if used := firstUnused - start; used > 3*line {
			t.Fatalf("a hit uses the first %d bytes of a detailed request", used)
		}
		if start%line != 0 { // the allocator aligns an object only if its size class is a multiple of a line
			t.Fatalf("a detailed request begins at byte %d of a line", start%line)
		}
		t.Cleanup(func() { runtime.KeepAlive(r) }) // so that it is on the heap, beside the others
	}
}
