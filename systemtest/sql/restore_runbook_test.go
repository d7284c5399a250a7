package sql

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"ringside/internal/rig"
	"ringside/sidecar/admin"
)

// The runbook's backup and restore, under transfers: the sum is exact, and every GET equals its shard's row.
func TestTheRunbookRestoresAClusterUnderTransfers(t *testing.T) {
	rig.Soak(t)
	t.Parallel()
	backUp, restore := runbookBlocks(t, "Back up", 4), runbookBlocks(t, "Restore the cluster", 4)
	r := startRestoreCluster(t, plan{sidecars: 2})
	for shard := range r.shards {
		r.admin(shard, `grant app to ringside; alter role ringside nosuperuser replication`)
	}
	r.wantNoPoint("nightly", "shard s1", "shard s2", "the catalog",
		"grant execute on function pg_create_restore_point(text) to ringside")
	r.admin(0, `alter role ringside superuser`)
	r.stopSidecars()
	for _, dir := range r.dataDirs {
		r.giveToServer(filepath.Dir(dir))
	}
	r.follow(backUp[0])
	r.restartShards()
	r.startSidecars()
	r.wantFreshUntilCached()
	r.awaitViews()

	awaitMore, stop := r.transfer()
	for _, block := range backUp[1:] {
		awaitMore()
		r.follow(block)
	}
	awaitMore()
	stop()
	for range 2 { // these epochs are forgotten, and their entries stay
		r.First().MustRun("flush", "account")
		r.wantFreshUntilCached()
	}
	undone := fmt.Sprint(r.rows())

	r.stopSidecars()
	for _, shard := range r.shards {
		rig.Must(t, shard.Kill())
	}
	r.follow(restore[0])
	r.restartShards()
	r.follow(restore[1])
	r.startSidecars()
	r.follow(restore[2])
	rows := r.rows()
	r.wantGets(rows)
	r.follow(restore[3])
	r.wantFreshUntilCached()
	sum, moved := 0, false
	for id := 1; id <= restoredAccounts; id++ {
		balance, err := strconv.Atoi(rows[fmt.Sprint("account:", id)])
		rig.Must(t, err)
		sum, moved = sum+balance, moved || balance != 0
	}
	if sum != 0 || !moved || fmt.Sprint(rows) == undone {
		t.Fatalf("the sum is %d, want 0 with only the earlier transfers:\n%v\nbefore the restore:\n%v", sum, rows, undone)
	}

	t.Run("refusals", func(t *testing.T) { r.in(t).checkPointRefusals() })
}

func (r *restoreCluster) checkPointRefusals() {
	r.wantNoPoint("nightly", "used before")
	r.wantNoPoint("it's", "1 to 63 letters")
	r.wantNoPoint(strings.Repeat("x", 64), "1 to 63 letters")

	other := connect(r, r.direct(1, "postgres"))
	other.exec(`begin; select ringside.decide(1, encode('[]', 'hex'))`)
	r.wantNoPoint("second", "shard s2", "keeps ringside.decision locked")
	other.exec(`rollback`)
	var point admin.RestorePoint
	rig.Must(r, json.Unmarshal([]byte(r.First().MustRun("restore-point", "second", "--json")), &point))
	var servers string
	for _, s := range point.Servers {
		servers += fmt.Sprintln(s.Shards, s.Catalog, s.Archived, len(s.WALFile))
	}
	rig.Must(r, differ("the servers", servers, "[s1] true true 24\n[s2] false true 24\n"))

	rig.Must(r, r.shards[1].Kill())
	r.wantNoPoint("third", "shard s2", "bring it back")
	rig.Must(r, r.shards[1].Restart(r.Context()))
	r.awaitShardServed(1)
	r.wantFreshUntilCached()
	connect(r, r.direct(1, "postgres")).exec(`begin; lock ringside.part in exclusive mode`) // the move cannot end
	r.First().MustRun("move", "start", "--vnodes", "0-16383", "--to", "s2")
	r.wantNoPoint("third", "a move is under way")
}

// wantNoPoint fails unless restore-point fails with all these words.
func (r *restoreCluster) wantNoPoint(name string, words ...string) {
	r.Helper()
	got := r.First().Run("restore-point", name)
	for _, want := range words {
		if got.Code == 0 || !strings.Contains(got.Stderr, want) {
			r.Fatalf("restore-point %s: exit %d, %q; want an error with %q", name, got.Code, got.Stderr, want)
		}
	}
}

// runbookBlocks returns the shell blocks under a heading of the runbook, of which there must be n.
func runbookBlocks(t *testing.T, heading string, n int) (blocks []string) {
	t.Helper()
	page, err := os.ReadFile(filepath.Join(rig.Root(t), "docs", "operate", "runbook.md"))
	rig.Must(t, err)
	_, section, _ := strings.Cut(string(page), "\n### "+heading+"\n")
	section, _, _ = strings.Cut(section, "\n##")
	for _, match := range regexp.MustCompile("(?s)```sh\n(.*?)```").FindAllStringSubmatch(section, -1) {
		blocks = append(blocks, match[1])
	}
	if len(blocks) != n {
		t.Fatalf("%q has %d blocks of commands, and this test runs %d", heading, len(blocks), n)
	}
	return blocks
}

// follow runs a block of the runbook: ringside's commands once, and the others on each server, as its user.
func (r *restoreCluster) follow(block string) {
	r.Helper()
	path := filepath.Dir(r.First().Binary) + ":" + filepath.Dir(r.postgresTool("psql")) + ":" + os.Getenv("PATH")
	command := []string{"env", "PATH=" + path, "NAME=nightly", "sh", "-euc", block}
	if strings.HasPrefix(block, "ringside ") {
		env := []string{"RINGSIDE_ADMIN=" + r.First().Admin, "RINGSIDE_TOKEN=" + r.Token}
		rig.Command{Env: env}.Run(r, command...).Succeeds()
		return
	}
	if os.Geteuid() == 0 {
		command = append([]string{"runuser", "-u", "postgres", "--"}, command...)
	}
	for shard, dir := range r.dataDirs {
		env := []string{"PGDATA=" + dir, "BACKUP=" + dir + ".backup", "DSN=" + r.direct(shard, "postgres")}
		rig.Command{Dir: filepath.Dir(dir), Env: env}.Run(r, command...).Succeeds()
	}
}

func (r *restoreCluster) restartShards() {
	r.Helper()
	for _, shard := range r.shards {
		rig.Must(r, shard.Restart(r.Context()))
	}
}

// transfer moves money between the shards, through all sidecars, until stop. No transfer may fail.
func (r *restoreCluster) transfer() (awaitMore, stop func()) {
	const clients = 6
	var committed atomic.Int64
	var stopped atomic.Bool
	var wg sync.WaitGroup
	ids := [2][]int64{r.keysOn(0, 1, clients), r.keysOn(1, 1, clients)}
	for i := range clients {
		c := connect(r, dsn(r.Sidecars[i%len(r.Sidecars)].Postgres, "app", "app"))
		wg.Go(func() {
			defer c.close()
			for !stopped.Load() {
				_, err := c.try(fmt.Sprintf(`begin; update accounts set balance = balance - %[1]d where id = %[2]d;
					update accounts set balance = balance + %[1]d where id = %[3]d; commit`,
					1+rand.N(1000), ids[i%2][i], ids[1-i%2][i]))
				if err != nil {
					r.Errorf("a transfer: %v", err)
					return
				}
				committed.Add(1)
			}
		})
	}
	stop = func() {
		stopped.Store(true)
		wg.Wait()
	}
	r.Cleanup(stop)
	return func() {
		want := committed.Load() + 50
		rig.Eventually(r, func() error {
			if got := committed.Load(); got < want && !r.Failed() {
				return fmt.Errorf("%d transfers, want %d", got, want)
			}
			return nil
		})
	}, stop
}
