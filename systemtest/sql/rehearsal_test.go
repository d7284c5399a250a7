package sql

import (
	"encoding/json"
	"fmt"
	"math"
	"math/rand/v2"
	"strings"
	"testing"

	"ringside/internal/rig"
	"ringside/sidecar/admin"
	"ringside/sidecar/config"
)

const trackerSchema = `
create table projects (id int primary key, name text);
create table labels (id int primary key, name text);
create table issues (id serial primary key, project_id int not null references projects, label int, title text);
create view titles as select id, title from issues`

const (
	trackerProjects = 200
	trackerRounds   = 60
	trackerRefused  = "explain select * from issues"
)

// runTracker sends each statement of an application once a round, half of the rounds through each sidecar.
func runTracker(c *cluster) (refusals int) {
	random := rand.New(rand.NewPCG(1, 2))
	project := func() int { return 1 + random.IntN(trackerProjects) }
	for _, sidecar := range c.Sidecars {
		app := connect(c, dsn(sidecar.Postgres, "app", "app"))
		for range trackerRounds / len(c.Sidecars) {
			p := project()
			app.exec("begin")
			app.exec("insert into issues (project_id, label, title) values ($1, 1, $2)", p, "secret")
			app.exec("update projects set name = $2 where id = $1", p, "secret")
			app.exec("commit")
			for range 4 {
				app.exec("select * from issues where project_id = $1 and label in (1, 2, 3) order by id", project())
			}
			app.exec("select i.id, l.name from issues i join labels l on l.id = i.label where project_id = $1", p)
			app.exec(fmt.Sprintf("select * from projects where id in (%d, %d) /* secret */", p, project()))
			app.exec("select id from issues where project_id = any($1)", []int{p, project(), project(), project()})
			app.exec("select title from titles where title = 'secret' limit 5")
		}
		if _, err := app.try(trackerRefused); err != nil {
			refusals++
		}
	}
	return refusals
}

// countRoutes returns the statements of all sidecars that have taken any of some routes; without routes, all.
func countRoutes(c *cluster, routes ...string) (n float64) {
	const metric = "ringside_sql_statement_duration_seconds_count"
	for _, sidecar := range c.Sidecars {
		if len(routes) == 0 {
			n += sidecar.Metric(metric)
		}
		for _, route := range routes {
			n += sidecar.Metric(metric, fmt.Sprintf("route=%q", route))
		}
	}
	return n
}

func TestARehearsalPredictsWhatTwoShardsDo(t *testing.T) {
	t.Parallel()
	c := startServers(t, plan{spares: 1, schema: trackerSchema}, 1)
	rig.Soak(t)
	first := c.Add().MustStart()
	c.Add().MustStart()
	c.AwaitMembers()
	dryRun := strings.Fields("table shard issues --by project_id --dry-run")
	rig.Must(t, containsAll("the dry run", first.MustRun(dryRun...), "No rehearsal: no statements are recorded"))

	c.admin(0, fmt.Sprintf(`insert into labels values (1, 'bug');
		insert into projects select generate_series(1, %d)`, trackerProjects))
	if refusals := runTracker(c); refusals != 0 {
		t.Fatalf("one shard has refused %d statements", refusals)
	}
	if forms := first.Page("/statements/forms"); strings.Contains(forms, "secret") {
		t.Errorf("the record has a value:\n%s", forms)
	}

	var report struct {
		Proposal struct {
			Sharded   []struct{ Name, By string }
			Reference []string
			Rehearsal *admin.Rehearsal
		}
	}
	said := rig.Command{}.Run(t, first.Binary, "doctor", "-c", first.ConfigFile, "--json")
	rig.Must(t, json.Unmarshal([]byte(said.Stdout), &report))
	proposal := report.Proposal
	if got := fmt.Sprint(proposal.Sharded, proposal.Reference); got != "[{issues project_id} {projects id}] [labels]" {
		t.Fatalf("doctor proposes %s: %+v", got, proposal.Rehearsal)
	}
	predicted := proposal.Rehearsal
	if len(predicted.Refusals) != 1 || predicted.Refusals[0].Text != trackerRefused || predicted.Covered != 1 ||
		!predicted.Relieves || float64(predicted.Calls) != countRoutes(c) {
		t.Fatalf("doctor predicts %+v for %v statements", predicted, countRoutes(c))
	}

	// A dry run adds to the tables that are placed, so the last one agrees with doctor.
	first.MustRun("table", "reference", "labels", "--wait")
	first.MustRun("table", "shard", "projects", "--by", "id", "--wait")
	var change admin.TableChange
	rig.Must(t, json.Unmarshal([]byte(first.MustRun(append(dryRun, "--json")...)), &change))
	if got, want := fmt.Sprint(change.Rehearsal), fmt.Sprint(predicted); got != want {
		t.Errorf("the dry run predicts\n%s\nand doctor\n%s", got, want)
	}
	rig.Must(t, containsAll("the dry run", first.MustRun(dryRun...), "would be scattered", "REFUSED", trackerRefused))

	first.MustRun("shard", "add", "s2", config.DSN(c.shards[1].DSN()).Bare(), "--wait")
	for _, tables := range []string{"users projects --by id", "orders --by tenant", "issues --by project_id"} {
		first.MustRun(strings.Fields("table shard --wait " + tables)...)
	}
	first.MustRun("move", "start", "--wait")
	all, scattered := countRoutes(c), countRoutes(c, "streamed", "gathered")
	if refusals := runTracker(c); uint64(refusals) != predicted.Refusals[0].Calls {
		t.Errorf("%d statements were refused, and the prediction was %+v", refusals, predicted.Refusals)
	}
	measured := (countRoutes(c, "streamed", "gathered") - scattered) / (countRoutes(c) - all)
	t.Logf("scattered: %.3f predicted, %.3f measured", predicted.Scattered, measured)
	if math.Abs(measured-predicted.Scattered) > 0.02 {
		t.Errorf("%.3f of the statements were scattered, and %.3f predicted", measured, predicted.Scattered)
	}
}
