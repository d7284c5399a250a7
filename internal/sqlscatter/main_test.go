package sqlscatter

import (
	"os"
	"testing"

	"ringside/internal/realpg"
)

func TestMain(m *testing.M) { os.Exit(realpg.Run(m)) }
