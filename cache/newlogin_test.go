package cache

import (
	"testing"
	"time"

	"ringside/internal/rig"
)

// Guards that a server and its sidecars need not get a new password at the same instant.
func TestANewPasswordKeepsConnectionsAndCountsForAllClients(t *testing.T) {
	r := rig.Redis(t)
	db, runID := admin(t, r), runIDOf(t, r)
	setPassword := func(password string) {
		rig.Must(t, db.Do(ctxb, "acl", "setuser", "side", "reset", "on", ">"+password, "~*", "&*", "+@all").Err())
	}
	setPassword("first")
	server := ServerConfig{Name: "c1", Addr: r.Addr(), Username: "side", Password: "first", RunID: runID}
	w := watch(t, server)
	wantHealth(t, w, Health{RunID: runID})
	earlier, err := w.servers.Checked("c1", runID, 1, time.Minute) // as a hand-over has it
	rig.Must(t, err)
	defer earlier.Close()

	server.Password = "second"
	rig.Must(t, w.servers.Apply([]ServerConfig{server}))
	wantHealth(t, w, Health{RunID: runID})

	setPassword("second")
	rig.Must(t, earlier.Ping(ctxb).Err())
	w.Close()
	wantHealth(t, w, Health{RunID: runID})

	server.Password = "wrong"
	tried := w.servers.Open(server, time.Minute)
	defer tried.Close()
	if tried.Ping(ctxb).Err() == nil {
		t.Error("a trial of another password has used the applied one")
	}
}
