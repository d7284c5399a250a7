package realbrowser

import "ringside/internal/local/childproc"

// T starts a browser for a test and ends it with it.
func T(t childproc.TB) *Browser {
	t.Helper()
	b, err := Start()
	if err != nil {
		t.Fatalf("%v", err)
	}
	t.Cleanup(func() {
		if err := b.Close(); err != nil {
			t.Errorf("ending the browser: %v", err)
		}
	})
	return b
}
