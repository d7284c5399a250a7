package tables

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"ringside/internal/enrolment"
	"ringside/internal/rig"
	"ringside/shard/origin"
	"ringside/sidecar/internal/feed"
	"ringside/sidecar/topology"
)

// migration is a shard that gets a table at each of 130 steps, and a catalog.
type migration struct {
	began   time.Time
	step    time.Duration
	downFor time.Duration // surveys fail for so long
	held    topology.Holder
	surveys int
}

const migrationSteps = 130

func (m *migration) done() int { return min(int(time.Since(m.began)/m.step), migrationSteps) }

func (m *migration) stamp(context.Context, string) (string, error) { return fmt.Sprint(m.done()), nil }

func (m *migration) survey(context.Context, *topology.Topology, []string) CacheSurvey {
	m.surveys++
	if time.Since(m.began) < m.downFor {
		return CacheSurvey{Err: errors.New("down")}
	}
	all := make([]origin.RelationFacts, m.done())
	for i := range all {
		all[i].Table = fmt.Sprint("t", i)
	}
	return surveyOfTables(all...)
}

func (m *migration) update(_ context.Context, change feed.Change) (*topology.Topology, error) {
	next, err := change(m.held.Current())
	if err == nil {
		m.held.Publish(next)
	}
	return next, err
}

func TestAMigrationTakesFewEpochsAndAnIdleShardNoSurvey(t *testing.T) {
	for _, test := range []struct {
		step, downFor time.Duration
		rank, tables  int
		epochs        uint64 // at most
	}{
		{step: 60 * time.Millisecond, tables: migrationSteps, epochs: 1},
		{step: 800 * time.Millisecond, tables: migrationSteps, epochs: 4},
		{step: 3 * time.Second, tables: migrationSteps, epochs: 22},
		{step: time.Millisecond, downFor: time.Minute, tables: migrationSteps, epochs: 1},
		{step: time.Millisecond, rank: 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			first := clusterWith(t, enrolment.Results{Follows: true})
			m := &migration{began: time.Now(), step: test.step, downFor: test.downFor}
			m.held.Publish(first)
			e := NewEnroller(EnrollerDeps{
				Topology: &m.held, ReadStamp: m.stamp, Survey: m.survey, Update: m.update,
				Rank: func() int { return test.rank }, Log: slog.New(slog.DiscardHandler),
			})
			go func() { _ = e.Run(t.Context()) }()
			supply := func(d time.Duration) {
				for range d / supplyPause {
					time.Sleep(supplyPause)
					_, err := e.Stamp(t.Context(), "s1")
					rig.Must(t, err)
					synctest.Wait()
				}
			}
			supply(migrationSteps*test.step + test.downFor + enrolPatience)
			last, surveys := m.held.Current(), m.surveys
			if tables := len(last.Results().Tables); tables != test.tables || last.Epoch-first.Epoch > test.epochs {
				t.Errorf("%+v: got %d tables in %d epochs", test, tables, last.Epoch-first.Epoch)
			}
			supply(time.Hour)
			if m.surveys > surveys {
				t.Errorf("%+v: an idle hour had %d surveys", test, m.surveys-surveys)
			}
		})
	}
}
