package reconcile

import (
	"testing"
	"time"

	"ringside/sidecar/internal/testrig"
)

func TestMain(m *testing.M) { testrig.Main(m) }

var t0 = time.Unix(1_000_000, 0)
