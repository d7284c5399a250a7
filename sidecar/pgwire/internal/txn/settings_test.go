package txn

import (
	"maps"
	"testing"
)

func TestResetGoesBackToTheStartupValues(t *testing.T) {
	startup := map[string]string{"timezone": "UTC", "app.tenant": "a", "search_path": "app"}
	got := afterReset(map[string]string{"app.tenant": "", "search_path": "", "work_mem": "1"}, startup)
	want := map[string]string{"timezone": "UTC", "app.tenant": "a", "search_path": "", "work_mem": "1"}
	if !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
