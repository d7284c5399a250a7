package adminclient

import (
	"fmt"
	"strings"
	"testing"

	"ringside/sidecar/admin"
	"ringside/sidecar/topology"
)

func TestWaitingForDatabases(t *testing.T) {
	move := admin.Change{Verb: admin.MoveDatabase, Database: 1, Name: "c2"}
	spread := admin.Change{Verb: admin.SpreadDatabase}
	drain, remove := admin.Change{Verb: admin.DrainCache, Name: "c1"}, admin.Change{Verb: admin.RemoveCache, Name: "c1"}
	on := func(n int, server string) []admin.Database {
		return []admin.Database{{Number: n, State: admin.DatabaseWhole, Server: server}}
	}
	moving := []admin.Database{{Number: 1, State: admin.DatabaseMoving, Server: "c2", From: "c1"}}
	draining := []admin.ServerProgress{{Name: "c1", State: topology.Draining}}
	stopped := []admin.HandoverProgress{{From: "c1", Stopped: true, Fault: "OOM"}}
	for name, test := range map[string]struct {
		change admin.Change
		p      admin.Progress
		done   bool
		err    string
	}{
		"moving":           {move, admin.Progress{Changing: true, Databases: moving}, false, "<nil>"},
		"moved":            {move, admin.Progress{Databases: on(1, "c2")}, true, "<nil>"},
		"being taken back": {move, admin.Progress{Changing: true, Cancelling: true, Databases: on(1, "c2")}, false, "<nil>"},
		"taken back":       {move, admin.Progress{Databases: on(1, "c1")}, false, "another one was made: database 1 is on c1"},
		"stopped":          {move, admin.Progress{Changing: true, Databases: moving, Handovers: stopped}, false, "OOM"},
		"keys lost": {move, admin.Progress{Databases: on(1, "c2"), Lost: []admin.Loss{{From: "c1", Since: 5, Epoch: 6}}},
			true, "those are lost"},
		"spread":            {spread, admin.Progress{}, true, "<nil>"},
		"spread taken back": {spread, admin.Progress{Databases: on(0, "c1")}, false, "database 0 is on c1"},
		"drained":           {drain, admin.Progress{Servers: draining, Databases: on(1, "c2")}, true, "<nil>"},
		"not drained":       {drain, admin.Progress{Servers: draining, Databases: on(1, "c1")}, false, "database 1 stays on c1"},
		"not removed":       {remove, admin.Progress{Servers: draining, Databases: on(1, "c1")}, false, "database 1 stays on c1"},
		"removal stopped": {remove, admin.Progress{Changing: true, Servers: draining, Databases: moving, Handovers: stopped},
			false, "OOM"},
		"given up": {admin.Change{Verb: admin.RemoveCache, Name: "c1", LoseKeys: true},
			admin.Progress{Lost: []admin.Loss{{From: "c1", Since: 6, Epoch: 6}}}, true, "<nil>"},
	} {
		test.p.Epoch, test.p.Format = 7, 2
		if done, err := changeDone(&test.p, test.change, 5); done != test.done || !strings.Contains(fmt.Sprint(err), test.err) {
			t.Errorf("%s: %v, %v", name, done, err)
		}
	}
}
