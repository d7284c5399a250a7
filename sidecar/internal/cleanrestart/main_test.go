package cleanrestart

import (
	"testing"

	"ringside/internal/rig"
)

func TestMain(m *testing.M) { rig.Main(m) }
