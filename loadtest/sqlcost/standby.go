package main

import (
	"context"
	"encoding/json"
	"fmt"

	"ringside/internal/each"
	"ringside/loadtest/gauge"
	"ringside/loadtest/internal/bench"
)

const replicaReadsMetric = "ringside_sql_replica_reads_total"

// replicaReads returns the series of one outcome.
func replicaReads(outcome string) string {
	return fmt.Sprintf("%s{outcome=%q}", replicaReadsMetric, outcome)
}

// articleCount makes a search take about 2 ms.
const articleCount = 3500

const searchSchema = `
create table articles (id int primary key, title text, body text);
create table visits (id bigserial primary key, article_id int);

insert into articles select i, 'Article ' || i, repeat(md5(i::text), 3) from generate_series(1, %d) i`

// searches has only statements that no index serves, and that never repeat.
func searches() mix {
	return mix{
		schema: fmt.Sprintf(searchSchema, articleCount), requests: []request{{weight: 1, send: search}},
		rate: 100, warmTurns: 3, standby: true, mostOfDirect: 0.15, mostOfWhole: 0.15,
	}
}

// search looks for three hexadecimal digits. Its bound on the id excludes no row, and keeps it from repeating.
func search(ctx context.Context, c *client) {
	c.ask(ctx, "select count(*), min(title) from articles where body like $1 and id < $2",
		fmt.Sprintf("%%%03x%%", c.random.IntN(1<<12)), articleCount+c.draw(1<<30))
}

// withStandby returns the mix for a database with a standby, and with the target for the sessions on its primary.
func (m mix) withStandby(mostOfDirect float64) mix {
	m.standby = true
	m.mostOfDirect = mostOfDirect
	return m
}

// standbyFigures says what the standby has taken, and why it has not taken the other misses.
func (b *busyRun) standbyFigures(ctx context.Context, ours bench.Series[busyTurn], direct []serverTime) (
	[]gauge.Figure, error,
) {
	share := func(outcome string) func(busyTurn) float64 {
		return func(t busyTurn) float64 { return 100 * t.grown(replicaReads(outcome)) / t.grown(replicaReadsMetric) }
	}
	standby := each.Map(ours, func(t busyTurn) serverTime { return t.standbyCost })
	figures := []gauge.Figure{
		compareWhole("the whole standby's", gauge.Limit{}, standby, direct).Against(directPeer),
		gauge.Judge("% of the misses served by the standby", gauge.Limit{}, ours.Each(share("served")),
			"%.0f %% too cheap, %.0f %% ineligible, %.0f %% behind, %.0f %% failed, %.0f %% unavailable",
			ours.Median(share("quick")), ours.Median(share("ineligible")), ours.Median(share("behind")),
			ours.Median(share("failed")), ours.Median(share("unavailable"))),
	}
	statements, err := b.statementFigures(ctx)
	return append(figures, statements...), err
}

// A statementShape is a line of /statements.
type statementShape struct {
	Text         string         `json:"text"`
	Routes       map[string]int `json:"routes"`
	NotOnReplica string         `json:"not_on_replica"`
}

// statementFigures has a figure for each statement that has missed since the start: the share of its runs that the
// standby has taken, and the sidecar's reason for leaving it to the primary.
func (b *busyRun) statementFigures(ctx context.Context) (figures []gauge.Figure, _ error) {
	page, err := b.first.cluster.Page(ctx, b.first.Sidecar, "/statements?n=100")
	if err != nil {
		return nil, err
	}
	var answer struct {
		Statements []statementShape `json:"statements"`
	}
	if err := json.Unmarshal([]byte(page), &answer); err != nil {
		return nil, err
	}
	for _, s := range answer.Statements {
		onStandby, onPrimary := s.Routes["replica"], s.Routes["shard"]
		if onStandby == 0 && s.NotOnReplica == "" {
			continue
		}
		detail := fmt.Sprintf("of %d runs", onStandby+onPrimary)
		if s.NotOnReplica != "" {
			detail += "; " + s.NotOnReplica
		}
		share := 100 * float64(onStandby) / float64(onStandby+onPrimary)
		what := fmt.Sprintf("%% on the standby: %.60s", s.Text)
		figures = append(figures, gauge.Judge(what, gauge.Limit{}, []float64{share}, "%s", detail))
	}
	return figures, nil
}
