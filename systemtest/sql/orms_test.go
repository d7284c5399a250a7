package sql

import (
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"ringside/internal/local/localcluster"
	"ringside/internal/rig"
)

// An ormApp is a program that uses a library with its defaults. With the argument "install" it creates its tables. With
// "run" it works on them, migrates them and compares their schema, and prints a line for each step.
type ormApp struct {
	rig.Command
	program   []string
	reference string            // a table
	sharded   map[string]string // the shard key by table
}

func TestORMs(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	node := rig.Command{Dir: rig.NodeProject(t, "testdata/orms"), Timeout: 5 * rig.Limit}
	// Prisma's command line would fetch programs if its configuration were ignored.
	mirror := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		t.Errorf("Prisma tries to download %s", r.URL)
		http.NotFound(w, r)
	}))
	t.Cleanup(mirror.Close)
	node.Env = []string{"PRISMA_BINARIES_MIRROR=" + mirror.URL}

	t.Run("Prisma", ormApp{
		Command: node, program: []string{"node", "with_prisma.mjs"},
		reference: "Label", sharded: map[string]string{"User": "id", "Post": "authorId", "_LabelToUser": "B"},
	}.compare)
	t.Run("Sequelize", ormApp{
		Command: node, program: []string{"node", "with_sequelize.mjs"},
		reference: "Labels", sharded: map[string]string{"Users": "id", "Posts": "UserId", "UserLabels": "UserId"},
	}.compare)
	t.Run("TypeORM", ormApp{
		Command: node, program: []string{"node", "with_typeorm.mjs"},
		reference: "label", sharded: map[string]string{"user": "id", "post": "authorId", "user_labels_label": "userId"},
	}.compare)
}

func TestPDO(t *testing.T) {
	rig.Soak(t)
	ormApp{
		program:   []string{"php", "testdata/drivers/with_pdo.php"},
		reference: "labels", sharded: map[string]string{"users": "id", "posts": "user_id"},
	}.compare(t)
}

// compare requires the program to print through the SQL port, on two shards, what it prints on one server.
func (app ormApp) compare(t *testing.T) {
	t.Parallel()
	plain := rig.OwnPostgres(t, nil)
	connect(t, plain.DSN()).exec(roles)
	url := dsn(fmt.Sprintf("127.0.0.1:%d", plain.Port()), "app", "app")
	app.run(t, url, "install").Succeeds()
	want := app.run(t, url, "run").Succeeds()

	c := emptyShards(t)
	app.run(t, c.endpoint(), "install").Succeeds()
	c.First().MustRun("table", "reference", app.reference, "--wait")
	// A table follows the one that it refers to, whose shard key is its id.
	for _, parent := range []bool{true, false} {
		for _, table := range slices.Sorted(maps.Keys(app.sharded)) {
			if key := app.sharded[table]; parent == (key == "id") {
				c.First().MustRun("table", "shard", table, "--by", key, "--wait")
			}
		}
	}
	got := app.run(t, c.endpoint(), "run")
	if err := differInLines(got.Stdout, want.Stdout); err != nil || got.Code != 0 {
		t.Errorf("exit %d: %v\n%s", got.Code, err, got.Stderr)
	}
	for shard := range c.shards {
		direct := connect(t, c.direct(shard, "app"))
		for table := range app.sharded {
			direct.want("t", fmt.Sprintf("select exists (select from %q)", table))
		}
	}
}

func (app ormApp) run(t *testing.T, url, argument string) rig.Result {
	t.Helper()
	app.Env = append(slices.Clone(app.Env), "DATABASE_URL="+url)
	return app.Run(t, append(slices.Clone(app.program), argument)...)
}

// emptyShards returns two shards without the tables of the other tests, which a comparison of schemas would find.
func emptyShards(t *testing.T) *cluster {
	t.Helper()
	c, config := &cluster{TB: t}, plan{}.withoutServers()
	for _, name := range []string{"s1", "s2"} {
		server := rig.OwnPostgres(t, map[string]string{"max_prepared_transactions": "40"})
		connect(t, server.DSN()).exec(roles)
		c.shards = append(c.shards, &localcluster.Shard{Name: name, Server: server})
		config.Shards = append(config.Shards, rig.Shard{DSN: server.DSN(), MaxConnections: 40})
	}
	config.Catalog, config.Keyspaces, config.Caches = c.shards[0].DSN(), nil, []rig.Cache{{Addr: rig.Redis(t).Addr()}}
	c.Cluster = rig.NewCluster(t, config)
	c.Add().MustStart()
	return c
}

// differInLines is differ for each line of two texts.
func differInLines(got, want string) error {
	gotLines, wantLines := strings.Split(got, "\n"), strings.Split(want, "\n")
	errs := []error{differ("the number of lines", fmt.Sprint(len(gotLines)), fmt.Sprint(len(wantLines)))}
	for i := range min(len(gotLines), len(wantLines)) {
		errs = append(errs, differ(fmt.Sprint("line ", i+1), gotLines[i], wantLines[i]))
	}
	return errors.Join(errs...)
}
