package admin

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"ringside/sidecar/topology"
)

func TestAListThatWaitsAsksTheShardsOnce(t *testing.T) {
	changing, err := topology.WithTables(small(t), []topology.Table{{
		Name: "public.films", Kind: topology.HomeTable, Column: "id", Step: topology.TablePreparing, Begun: 1,
	}})
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		topology *topology.Topology
		target   string
		takes    time.Duration
	}{{changing, "/tables", 0}, {changing, "/tables?wait=1", tableWait}, {small(t), "/tables?wait=1", 0}} {
		s, lists := newSetup(t, c.topology), 0
		s.deps.Tables.List = func(context.Context) (TableList, error) {
			lists++
			return TableList{}, nil
		}
		server := s.server(t)
		synctest.Test(t, func(t *testing.T) {
			begun := time.Now()
			get(server, c.target)
			if took := time.Since(begun); took != c.takes || lists != 1 {
				t.Errorf("%s: %d lists after %v, want one after %v", c.target, lists, took, c.takes)
			}
		})
	}
}
