package feed_test

import (
	"testing"

	"ringside/internal/rig"
)

func TestMain(m *testing.M) { rig.Main(m) }
