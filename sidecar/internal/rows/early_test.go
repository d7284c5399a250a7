package rows

import (
	"bytes"
	"encoding/hex"
	"fmt"
	"testing"
	"time"

	"ringside/cache"
	"ringside/internal/rig"
	"ringside/shard/keyspace"
	"ringside/shard/origin"
	"ringside/sidecar/internal/rowroute"
	"ringside/sidecar/topology"
)

// Guards P3: a poison that was put early counts only for the very keys, under the very view, and while it is young.
func TestACommitTakesOverOnlyAnEarlyPoisonThatIsRight(t *testing.T) {
	t.Parallel()
	c, client, reader, keys := newSQLCluster(t, false)
	writer := client.side
	entry := func(k keyspace.Key) []byte {
		loc, err := writer.locate(&k, "")
		rig.Must(t, err)
		copies := loc.By.RowCopies(loc.View, topology.RowOf(&k))
		ref := rowroute.Written(loc.By, &copies, &k)[0]
		entries, err := writer.servers.Entries(t.Context(), ref.Server, ref.RunID, []string{ref.Name})
		rig.Must(t, err)
		return entries[0]
	}
	for i, step := range []struct {
		name             string
		guessed, written []int // of three keys
		spoil            func(*earlyPoison)
		taken            bool
	}{
		{name: "right", guessed: []int{0, 1}, written: []int{1, 0}, taken: true},
		{name: "another key", guessed: []int{0, 2}, written: []int{0, 1}},
		{name: "too few", guessed: []int{0}, written: []int{0, 1}},
		{name: "old", guessed: []int{0}, written: []int{0}, spoil: func(e *earlyPoison) { e.asOf = time.Now().Add(-earlyFor - 1) }},
		{name: "another view", guessed: []int{0}, written: []int{0}, spoil: func(e *earlyPoison) { e.guess.loc.View.Epoch-- }},
	} {
		own := keys[3*i:][:3]
		var guess origin.Report
		for _, n := range step.guessed {
			guess.Note([]byte("RS101"), []byte(origin.ReporterOf(own[n].Keyspace).ID), hex.AppendEncode(nil, own[n].ShardKey))
		}
		early := writer.poisonGuess(t.Context(), "s1", &guess)
		if early.asOf = time.Now().Add(time.Hour); step.spoil != nil {
			step.spoil(early)
		}
		first := entry(own[0])
		var written []keyspace.Key
		client.must("begin")
		for _, n := range step.written {
			client.must(fmt.Sprintf("update users set version = 1 where id = %s", own[n].ShardKey))
			written = append(written, own[n])
		}
		client.onCommit = func(commit func() error) error {
			c.wantPoison(reader, written)
			if untouched := bytes.Equal(entry(own[0]), first); untouched != step.taken || cache.Kind(first) != cache.KindPoison {
				t.Errorf("%s: the entry was %q, and is %q at COMMIT", step.name, first, entry(own[0]))
			}
			return commit()
		}
		rig.Must(t, client.report.Prepared(client.must(writer.PrepareSQL("s1", false))))
		w := &sqlWrite{Service: writer.Service, shard: "s1", tx: client, report: &client.report, early: early}
		rig.Must(t, writer.commitSQL(t.Context(), w))
		client.report.Reset()
		c.wantVersion(reader, written, 1)
		early.lift()
		for _, k := range own {
			if now := entry(k); now != nil && cache.Kind(now) == cache.KindPoison {
				t.Errorf("%s: %s stays poisoned", step.name, k.Text)
			}
		}
	}
}
