package origin

import (
	"slices"
	"strconv"
	"testing"

	"ringside/internal/tabletoken"
)

func TestTooManyValuesEndOnlyTheirTable(t *testing.T) {
	var r Report
	table := tabletoken.Of("public.posts")
	for i := range 2 * mostTokens {
		ids := table.Column("id").Of([]byte(strconv.Itoa(i))) + table
		if !r.Note([]byte(tabletoken.NoticeCode), []byte(ids), nil) {
			t.Fatalf("the notice %s would reach the client", ids)
		}
	}
	if got := r.Tokens()[mostValueTokens:]; !slices.Equal(got, []tabletoken.ID{table.Bulk()}) {
		t.Errorf("beyond the bound it has %q", got)
	}
}
