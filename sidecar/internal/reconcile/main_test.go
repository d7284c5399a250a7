package reconcile

import (
	"testing"

	"ringside/sidecar/internal/testrig"
)

func TestMain(m *testing.M) { testrig.Main(m) }
