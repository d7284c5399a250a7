package wire

import (
	"strings"
	"testing"
)

type discardingClient struct{}

func (discardingClient) Write([]byte) {}

func TestACaptureIsTheWholeStretchOrSpoiled(t *testing.T) {
	long := strings.Repeat("x", maxHeld-1)
	for _, c := range []struct {
		name  string
		write func(*Output)
		want  string // empty: spoiled
	}{
		{"held", func(out *Output) { out.Write(Message("a")); out.Pend(Message("b")) }, "ab"},
		{"released", func(out *Output) { out.Write(Message("a")); out.Release(); out.Write(Message("b")) }, "ab"},
		{"beyond the buffer", func(out *Output) { out.Write(Message(long)); out.Write(Message("ab")) }, long + "ab"},
		{"beyond the limit", func(out *Output) { out.Write(Message(long)); out.Write(Message(long)) }, ""},
		{"passed on", func(out *Output) { out.Write(Message("a")); out.Pass([]byte("b")) }, ""},
		{"retracted", func(out *Output) { out.Write(Message("a")); out.Retract(); out.Write(Message("b")) }, ""},
	} {
		var out Output
		out.Reset(discardingClient{}, new(uint64))
		out.Write(Message("before"))
		out.Pend(Message("pending"))
		capture := Capture{Limit: maxHeld + 1}
		out.Capture(&capture)
		c.write(&out)
		out.EndCapture()
		out.Write(Message("after"))
		out.Release()
		if capture.Spoiled != (c.want == "") || !capture.Spoiled && string(capture.Messages) != c.want {
			t.Errorf("%s: got %.20q, spoiled %v", c.name, capture.Messages, capture.Spoiled)
		}
	}
}
