package adminclient

import (
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"ringside/sidecar/admin"
)

func TestChangeInTurn(t *testing.T) {
	const (
		busy     = `POST {"error":"` + busyRefusal + `"}`
		refused  = `POST {"error":"drain it first; but ` + busyRefusal + `"}`
		taken    = `POST {"epoch":7}`
		changing = `GET {"changing":true}`
		stopped  = `GET {"changing":true,"handovers":[{"stopped":true}]}`
		settled  = `GET {}`
	)
	for name, tc := range map[string]struct {
		answers []string // each after the method of the request that must come
		limit   time.Duration
		failure string
	}{
		"at once":             {[]string{taken}, time.Hour, ""},
		"after two changes":   {[]string{busy, changing, settled, busy, changing, settled, taken}, time.Hour, ""},
		"another refusal":     {[]string{refused}, time.Hour, "drain it first"},
		"refused in its turn": {[]string{busy, settled, refused}, time.Hour, "drain it first"},
		"a stopped change":    {[]string{busy, changing, stopped}, time.Hour, busyRefusal},
		"the limit":           {[]string{busy, changing}, time.Nanosecond, "nothing was changed within"},
	} {
		t.Run(name, func(t *testing.T) {
			var asked atomic.Int64
			c := clientOf(t, func(w http.ResponseWriter, r *http.Request) {
				n := int(asked.Add(1))
				body, ok := strings.CutPrefix(tc.answers[min(n, len(tc.answers))-1], r.Method+" ")
				if !ok || n > len(tc.answers) {
					t.Errorf("request %d is an unexpected %s", n, r.Method)
				}
				if strings.Contains(body, "error") {
					w.WriteHeader(http.StatusConflict)
				}
				fmt.Fprint(w, body)
			})
			wait := Wait{Limit: tc.limit, Progress: func(string) {}}
			got, err := c.ChangeInTurn(t.Context(), admin.Change{Verb: admin.DrainCache, Name: "c1"}, wait)
			if (err == nil && got.Value.Epoch == 7) != (tc.failure == "") || !strings.Contains(fmt.Sprint(err), tc.failure) {
				t.Errorf("epoch %d and %v, want the failure %q", got.Value.Epoch, err, tc.failure)
			}
		})
	}
}
