package reconcile

import (
	"testing"
	"time"

	"ringside/internal/rig"
)

func TestMain(m *testing.M) { rig.Main(m) }

var t0 = time.Unix(1_000_000, 0)
