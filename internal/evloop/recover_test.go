package evloop

import (
	"fmt"
	"testing"
)

// Promise E8.
func TestAPanicSkipsNoOtherTaskOrTimer(t *testing.T) {
	l, err := New(Config{})
	if err != nil {
		t.Fatal(err)
	}
	var got []any
	l.OnPanic(func(_ Handler, recovered any) { got = append(got, recovered) })
	for i := range 2 {
		l.Submit(func() { panic(i) })
		l.AfterFunc(0, func() { panic(2 + i) })
	}
	l.AfterFunc(0, l.Stop)
	if err := l.Run(); err != nil || fmt.Sprint(got) != "[0 1 2 3]" {
		t.Fatalf("recovered %v; Run returned %v", got, err)
	}
}
