package origin

import (
	"testing"

	"ringside/shard"
)

func TestATableNameNeverMeansOneOfRingsidesOwn(t *testing.T) {
	t.Parallel()
	f := newFixture(t, Config{}, `create table part (id int)`, `create schema app`, `create table app."Part" (id int)`)
	own := `select coalesce(string_agg(c.relname, ' '), '') from pg_class c
where c.relnamespace = 'ringside'::regnamespace and c.relkind in ('r', 'v', 'p')
and ` + shard.ResolveTableSQL(`'ringside.' || c.relname`) + ` is not null`
	if got := f.text(own); got != "" {
		t.Errorf("missing in ownRelations of package shard: %s", got)
	}
	f.exec(`create table ringside.invoices (id int)`)
	for _, path := range []string{"ringside, public", "public"} {
		f.exec(`set search_path = ` + path)
		for name, want := range map[string]string{
			"part": "public.part", "public.part": "public.part", "app.Part": "app.Part", "invoices": "ringside.invoices",
			"outbox": "<none>", "ringside.part": "<none>", "Part": "<none>", "app.part": "<none>", "no.part": "<none>",
		} {
			got := f.text(`select relnamespace::regnamespace || '.' || relname from pg_class where oid = `+
				shard.ResolveTableSQL("$1"), name)
			if got != want {
				t.Errorf("%s with the path %s is %s, want %s", name, path, got, want)
			}
		}
	}
}
