package adminclient

import "testing"

func TestParseAddress(t *testing.T) {
	for addr, want := range map[string]string{
		"127.0.0.1:7":               "http://127.0.0.1:7",
		"sidecar":                   "http://sidecar:6381",
		"[::1]":                     "http://[::1]:6381",
		"https://sidecar":           "https://sidecar",
		"http://sidecar:7/ring/":    "http://sidecar:7",
		"http://proxy/a1/ring?k=v":  "http://proxy/a1",
		"16101":                     "",
		"":                          "",
		"redis://sidecar:6379/ring": "",
	} {
		got := ""
		if base, ok := ParseAddress(addr); ok {
			got = base.String()
		}
		if got != want {
			t.Errorf("%q is read as %q, want %q", addr, got, want)
		}
	}
}
