package cache

import (
	"testing"
	"time"
)

func TestTrust(t *testing.T) {
	now := time.Now()
	var trust Trust
	for _, step := range []struct {
		name       string
		do         func()
		old, young bool // generations 1 and 5
	}{
		{"at first", func() {}, true, true},
		{"revoked", trust.Revoke, false, false},
		{"a new generation alone", func() { trust.From(5) }, false, false},
		{"a lease", func() { trust.Grant(now.Add(time.Second)) }, false, true},
		{"one that has ended", func() { trust.Grant(now) }, false, false},
		{"without an end", func() { trust.Grant(time.Time{}) }, false, true},
	} {
		step.do()
		if old, young := trust.allowsEntry("rs:1.1:k", now), trust.allowsEntry("rs:5.1:k", now); old != step.old || young != step.young {
			t.Errorf("%s: %v and %v", step.name, old, young)
		}
	}
}
