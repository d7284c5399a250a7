package gauge

import "testing"

func TestParseStatus(t *testing.T) {
	got, err := parseStatus([]byte("Name:\tx\nVmHWM:\t   20000 kB\nVmRSS:\t   12345 kB\n"), "VmRSS")
	if err != nil || got != 12345 {
		t.Errorf("%d, %v", got, err)
	}
	const switches = "nonvoluntary_ctxt_switches:\t3\nvoluntary_ctxt_switches:\t7\n"
	if got, err := parseStatus([]byte(switches), "voluntary_ctxt_switches"); err != nil || got != 7 {
		t.Errorf("%d voluntary switches, %v", got, err)
	}
	if _, err := parseStatus([]byte("Name:\tx\n"), "VmRSS"); err == nil {
		t.Error("no VmRSS is no error")
	}
}
