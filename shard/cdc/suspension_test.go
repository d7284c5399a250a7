package cdc

import (
	"testing"
	"time"

	"ringside/internal/rig"
)

// Guards P3: what was known of the WAL before this machine was suspended says nothing of the writes since.
func TestAShardIsDegradedAfterASuspension(t *testing.T) {
	asOf := time.Now()
	if !degraded(Active, asOf, rig.AfterSuspension(asOf, time.Minute), true, time.Second) {
		t.Error("the shard is not degraded")
	}
}
