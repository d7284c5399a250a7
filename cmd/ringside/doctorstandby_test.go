package main

import (
	"fmt"
	"net/url"
	"strings"
	"testing"

	"ringside/cmd/ringside/internal/doctor"
	"ringside/internal/each"
	"ringside/internal/local/realpg"
	"ringside/internal/rig"
)

// Guards that doctor sees a standby with and without pg_read_all_stats, and that its lines end the note.
func TestDoctorProposesAStandby(t *testing.T) {
	t.Parallel()
	primary := rig.OwnPostgres(t, nil)
	db := primary.OwnedDatabase(t, realpg.OwnedOptions{Replication: true})
	e := newExaminee(t, primary)
	e.superusers["s1"] = db.SuperuserDSN
	e.set("", `invalidation: "off"`)
	e.set("catalog", "dsn: "+db.DSN)
	e.set("caches[0]", "name: c1", "addr: "+rig.Redis(t).Addr())
	e.set("shards[0]", "name: s1", "dsn: "+db.DSN, "max_connections: 8")
	e.set("postgres", fmt.Sprintf("listen: %q", freeAddr(t)), "users: [{ name: "+db.Owner+", password: sesame }]")
	proposal := func() (doctor.Finding, bool) {
		return each.Find(e.finds().Findings, func(f doctor.Finding) bool { return f.Kind == "idle_standbys" })
	}
	if note, found := proposal(); found {
		t.Fatalf("without a standby: %+v", note)
	}

	standby := primary.Standby(t)
	const streaming = "select count(replay_lsn)::text from pg_stat_replication where state = 'streaming'"
	rig.Await(t, "the standby streams", func() bool { return runSQL(t, db.SuperuserDSN, streaming) == "1" })
	note, _ := proposal()
	if len(note.Cures) != 3 || !strings.Contains(note.Cures[0].Commands[0], "@HOST:") {
		t.Fatalf("without pg_read_all_stats: %+v", note)
	}
	for _, cure := range note.Cures[1:] {
		e.paste(cure, cure.Commands[0])
	}
	e.write()
	wantSaid(t, ringside(t, e.env, "doctor", "-c", e.path).stdout, "0 faults", "no shard lists replicas",
		"walreceiver at 127.0.0.1", `replicas: ["postgres://`+db.Owner+"@127.0.0.1:")

	dsn, err := url.Parse(db.DSN)
	rig.Must(t, err)
	dsn.Host = fmt.Sprint("127.0.0.1:", standby.Port())
	e.set("shards[0]", fmt.Sprintf("replicas: [%q]", dsn))
	if note, found := proposal(); found {
		t.Errorf("with the standby in use: %+v", note)
	}
}
