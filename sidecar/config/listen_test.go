package config

import (
	"strings"
	"testing"
)

func TestSocketMode(t *testing.T) {
	file := func(mode string) string { return "redis: { listen: 'unix:/run/r.sock', socket_mode: " + mode + " }\n" }
	for _, text := range []string{`660`, `0660`, `"660"`, `"0660"`, `0o660`, `"0o660"`} {
		c, faults := faultsOf(t, file(text))
		if faults != "" || c.Redis.SocketMode != 0o660 {
			t.Fatalf("%s: %+v, %s", text, c, faults)
		}
		if again, faults := faultsOf(t, string(c.Masked())); faults != "" || again.Redis != c.Redis {
			t.Errorf("%s, as check-config prints it: %+v, %s", text, again, faults)
		}
	}
	const malformed = "is no file mode: write three octal digits as for chmod, such as 660"
	for text, want := range map[string]string{
		"680": malformed, "4660": malformed, "66": malformed, "0x1b0": malformed, "rw-rw----": malformed, "-660": malformed,
		"432":   "is 0432, in octal: it must let the owner read and write, as 600, 660 and 666 do",
		"000":   "is 0000, in octal: it must let the owner read and write, as 600, 660 and 666 do",
		"[660]": "must be a file mode, such as 660, not a list",
	} {
		if _, got := faultsOf(t, file(text)); got != "1:51: redis.socket_mode "+want {
			t.Errorf("%s: %s", text, got)
		}
	}
	if _, got := faultsOf(t, "redis: { socket_mode: 660 }\n"); !strings.Contains(got, "is for a Unix socket") {
		t.Errorf("with TCP: %s", got)
	}
}
