package origin

import (
	"encoding/json"
	"fmt"
	"maps"
	"testing"

	"ringside/internal/pgcatalog"
	"ringside/internal/rig"
)

// A column with too low an estimate is no longer keyed, and TRUNCATE leaves the statistics without a count of rows.
func TestEstimatesOfDistinctValues(t *testing.T) {
	t.Parallel()
	f := newFixture(t, Config{}, `create table posts (id int primary key, author int, status int)
	with (autovacuum_enabled = off)`)
	for _, step := range []struct {
		sql  string
		want map[string]float64
	}{
		{
			`insert into posts select n, n % 500, n % 3 from generate_series(1, 1000) n`,
			map[string]float64{"id": 201, "author": 200, "status": 200},
		},
		{`analyze posts`, map[string]float64{"id": 1001, "author": 500, "status": 3}},
		{`truncate posts`, map[string]float64{"id": 201, "author": 200, "status": 3}},
	} {
		f.exec(step.sql)
		answer, err := f.ReadCatalogs(t.Context(), "s1", fmt.Sprintf(pgcatalog.ColumnValuesSQL, "public.posts"))
		rig.Must(t, err)
		var got map[string]float64
		rig.Must(t, json.Unmarshal(answer, &got))
		if !maps.Equal(got, step.want) {
			t.Errorf("after %s: got %v, want %v", step.sql, got, step.want)
		}
	}
}
