package cache

import "testing"

func TestIsBookkeeping(t *testing.T) {
	for name, want := range map[string][2]bool{
		"rs:ring": {true, false}, "rs:ready": {true, false}, "rs:closed:s1": {true, false},
		"rs:copied:7:c1:ab": {true, false}, "rs:copy:7:c1:ab": {true, true}, "rs:driver:7": {true, true},
		"rs:copy:topology": {true, false}, "rs:founding": {true, true}, "rs:1.0:user:1": {}, "rs:of-an-application": {}, "ring": {},
	} {
		if is, expires := IsBookkeeping(name); [2]bool{is, expires} != want {
			t.Errorf("%s: %v, %v, want %v", name, is, expires, want)
		}
	}
}
