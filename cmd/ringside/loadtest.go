package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"
	"time"

	"ringside/cmd/ringside/internal/timeline"
	"ringside/loadtest"
	"ringside/loadtest/page"
)

type loadtestCmd struct {
	Demo     string   `placeholder:"FILE" help:"Test a demo: its demo.json, or - to read the output of ringside demo --json from standard input."`
	Addr     []string `placeholder:"HOST:PORT,..." help:"Redis addresses of the sidecars to test, instead of --demo; with --sql, postgres:// URLs."`
	Admin    []string `placeholder:"HOST:PORT,..." help:"Their admin addresses, for hit ratio, shard reads and events."`
	Token    string   `placeholder:"TOKEN" help:"Admin token, for events, --sql and remote metrics (default: RINGSIDE_TOKEN, or the demo's)."`
	Password string   `placeholder:"PASSWORD" help:"Redis password of the sidecars. Prefer RINGSIDE_PASSWORD."`

	SQL bool `name:"sql" help:"Load the SQL ports with cached queries and a few inserts, on tables of its own."`

	Rate        *float64       `placeholder:"N" help:"Requests per second, sent without waiting for earlier replies (default: 2000)."`
	Duration    *time.Duration `placeholder:"30s" help:"Length of the test (default: 30s)."`
	Ramp        time.Duration  `placeholder:"0s" help:"Raise the rate from 0 during this first part of the test."`
	Poisson     bool           `help:"Send requests at random intervals instead of evenly."`
	Connections *int           `placeholder:"N" help:"Connections, spread over the sidecars (default: 50)."`
	Pipeline    *int           `placeholder:"N" help:"Most requests to pipeline on one connection (default: 1)."`
	Batch       *time.Duration `placeholder:"200us" help:"Send requests that are due within this interval together (default: 200us)."`
	Timeout     *time.Duration `name:"request-timeout" placeholder:"5s" help:"Fail a request and close its connection after this long (default: 5s)."`

	Pattern       *string  `placeholder:"PATTERN" help:"Key pattern; {id} stands for the numbers from 1 (default: user:{id})."`
	Keys          *int     `placeholder:"N" help:"Number of keys (default: 100000, or the demo's rows if fewer)."`
	Zipf          *float64 `placeholder:"S" help:"Zipf exponent of the key distribution; 0 is uniform (default: 0.99)."`
	Reads         *float64 `placeholder:"SHARE" help:"Fraction of requests that are GET; the rest are SET (default: 0.95)."`
	ValueSize     *string  `placeholder:"N[-M]" help:"Bytes of text in each write, or a range (default: 20-100)."`
	Text          bool     `help:"Use plain keys instead of rows."`
	VersionColumn *string  `placeholder:"COLUMN" help:"The bigint column that stores each write's version (default: visits)."`
	TextColumn    *string  `placeholder:"COLUMN" help:"The text column that stores the payload (default: name)."`
	Warm          bool     `help:"Fill the cache first: read every row or, with --text, write every key."`
	Seed          *uint64  `placeholder:"N" help:"Seed for choosing keys (default: 1)."`

	Exercise  bool     `help:"Add the demo's spare cache server a third of the way in, and compare hit ratios with modulo routing. Removes it afterwards."`
	Compare   []string `enum:"redis,twemproxy,postgres,modulo" placeholder:"NAME,..." help:"First run the same load, warm, against these: ${enum}. The last two need --demo."`
	Table     string   `default:"users" placeholder:"TABLE" help:"Table to use for postgres and modulo (default: users)."`
	KeyColumn string   `default:"id" placeholder:"COLUMN" help:"Key column of that table (default: id)."`

	Scenario string `placeholder:"FILE" help:"YAML file of timed events."`

	HTML string `name:"html" placeholder:"FILE" help:"Write a self-contained HTML report with charts." type:"path"`
	JSON bool   `name:"json" help:"Print the report as one JSON object."`
}

// plan is the load that the flags ask for. rows is how many the demo has, or 0 if that is not known.
func (c *loadtestCmd) plan(rows int) (loadtest.Plan, error) {
	p := loadtest.DefaultPlan()
	if c.Exercise {
		p = loadtest.ExercisePlan()
	}
	if c.SQL {
		p = timeline.Plan()
	} else if rows > 0 && !c.Text {
		p.Keys = min(p.Keys, rows)
	}
	p.Ramp, p.Poisson, p.Text, p.Warm = c.Ramp, c.Poisson, c.Text, p.Warm || c.Warm || len(c.Compare) > 0
	given(&p.Rate, c.Rate)
	given(&p.Duration, c.Duration)
	given(&p.Connections, c.Connections)
	given(&p.Pipeline, c.Pipeline)
	given(&p.Batch, c.Batch)
	given(&p.Timeout, c.Timeout)
	given(&p.Pattern, c.Pattern)
	given(&p.Keys, c.Keys)
	given(&p.Zipf, c.Zipf)
	given(&p.Reads, c.Reads)
	given(&p.VersionColumn, c.VersionColumn)
	given(&p.TextColumn, c.TextColumn)
	given(&p.Seed, c.Seed)
	if c.ValueSize != nil {
		least, most, isRange := strings.Cut(*c.ValueSize, "-")
		if !isRange {
			most = least
		}
		var errs [2]error
		p.MinSize, errs[0] = strconv.Atoi(least)
		p.MaxSize, errs[1] = strconv.Atoi(most)
		if errors.Join(errs[:]...) != nil {
			return p, fmt.Errorf("--value-size is %q: it must be a number of bytes, or two such as 20-100", *c.ValueSize)
		}
	}
	if p.Text && c.Exercise {
		return p, errors.New("--exercise is about rows: leave --text out")
	}
	return p, p.Validate()
}

// given sets what was given on the command line.
func given[T any](into, value *T) {
	if value != nil {
		*into = *value
	}
}

// loaded is the cluster that is loaded.
type loaded struct {
	loadtest.Sidecars
	demo     demoReady // empty without --demo
	sqlPorts []string  // URLs, for --sql
}

func (c *loadtestCmd) cluster(env *environment) (loaded, error) {
	var l loaded
	l.Password = cmp.Or(c.Password, env.getenv("RINGSIDE_PASSWORD"))
	l.Token = cmp.Or(c.Token, env.getenv("RINGSIDE_TOKEN"))
	switch {
	case c.Demo != "" && len(c.Addr)+len(c.Admin) > 0:
		return l, errors.New("--demo says where the sidecars are: leave --addr and --admin out")
	case c.Demo == "" && len(c.Addr) == 0:
		return l, errors.New("name what is to be loaded: --demo FILE, of ringside demo --json, or --addr HOST:PORT")
	case c.Demo == "":
		l.Redis, l.sqlPorts, l.Admin = c.Addr, c.Addr, c.Admin
		return l, nil
	}
	var err error
	if l.demo, err = readDemo(c.Demo); err != nil {
		return l, err
	}
	l.Token = cmp.Or(l.Token, l.demo.Token)
	for _, s := range l.demo.Sidecars {
		l.Redis, l.Admin, l.PIDs = append(l.Redis, s.Redis), append(l.Admin, s.Admin), append(l.PIDs, s.PID)
		l.sqlPorts = append(l.sqlPorts, s.Postgres)
	}
	return l, nil
}

// readDemo reads what ringside demo --json has printed.
func readDemo(file string) (demoReady, error) {
	var r demoReady
	var text []byte
	var err error
	if file == "-" {
		text, err = io.ReadAll(os.Stdin)
	} else {
		text, err = os.ReadFile(file)
	}
	if err != nil {
		return r, fmt.Errorf("--demo: %w", err)
	}
	if len(strings.TrimSpace(string(text))) == 0 {
		return r, fmt.Errorf("--demo: %s is empty: the demo writes it once all of it answers", file)
	}
	if err := json.Unmarshal(text, &r); err != nil || len(r.Sidecars) == 0 {
		return r, fmt.Errorf("--demo: %s is not what ringside demo --json prints", file)
	}
	return r, nil
}

// Run loads the cluster, and before it what it is compared with.
func (c *loadtestCmd) Run(ctx context.Context, env *environment) error {
	cluster, err := c.cluster(env)
	if err != nil {
		return misuse{err}
	}
	if err := c.checkSQL(cluster); err != nil {
		return misuse{err}
	}
	plan, err := c.plan(cluster.demo.Rows)
	if err != nil {
		return misuse{err}
	}
	steps, err := c.steps(cluster, plan)
	if err != nil {
		return misuse{err}
	}
	events, err := cluster.events(steps, plan.Duration)
	if err != nil {
		return misuse{err}
	}
	if err := c.createHTML(); err != nil {
		return misuse{err}
	}
	if err := cluster.Answer(ctx); err != nil {
		return err
	}
	report := loadtest.NewReport(c.title(), plan)
	rivals, err := c.rivals(ctx, env, cluster, plan, steps)
	if err != nil {
		return err
	}
	if len(rivals) > 0 {
		c.announce(env, "ringside", plan)
	}
	load := func(target loadtest.Target) error {
		result, err := loadtest.Run(ctx, target, plan, events, c.progress(env))
		if err != nil {
			return err
		}
		result.Judged = true
		for _, r := range append([]*loadtest.Result{result}, rivals...) {
			report.Add(r)
		}
		err = c.show(env, report)
		if c.Exercise {
			err = errors.Join(err, cluster.tidy(ctx))
		}
		return err
	}
	if c.SQL {
		return cluster.withTimeline(ctx, plan, load)
	}
	return load(cluster.Target(plan))
}

func (c *loadtestCmd) title() string {
	if c.Exercise {
		return "A cache server is added: modulo routing and ringside"
	}
	if c.SQL {
		return "ringside loadtest: timelines through the SQL port"
	}
	return "ringside loadtest"
}

func (c *loadtestCmd) announce(env *environment, name string, plan loadtest.Plan) {
	fmt.Fprintf(env.stderr, "%s: %s\n", name, plan.Describe())
}

// progress is told of every second.
func (c *loadtestCmd) progress(env *environment) func(loadtest.Second) {
	return func(s loadtest.Second) { fmt.Fprintln(env.stderr, s) }
}

func (c *loadtestCmd) show(env *environment, report *loadtest.Report) error {
	var errs []error
	if c.JSON {
		errs = append(errs, json.NewEncoder(env.stdout).Encode(report))
	} else {
		errs = append(errs, report.WriteText(env.stdout))
	}
	if c.HTML != "" {
		errs = append(errs, c.writeHTML(report))
	}
	if n := report.Violations(); n > 0 {
		errs = append(errs, fmt.Errorf("%d reads returned something older than an acknowledged write, or nothing", n))
	}
	if unanswered := report.Unanswered(); unanswered != "" {
		errs = append(errs, errors.New(unanswered))
	}
	if undone := report.Undone(); undone != "" {
		errs = append(errs, errors.New(undone))
	}
	return errors.Join(errs...)
}

// createHTML finds out before the load whether the report can be written. What is there is left until it is.
func (c *loadtestCmd) createHTML() error {
	if c.HTML == "" {
		return nil
	}
	f, err := os.OpenFile(c.HTML, os.O_CREATE|os.O_WRONLY, 0o666)
	if err != nil {
		return fmt.Errorf("--html: %w", err)
	}
	return f.Close()
}

func (c *loadtestCmd) writeHTML(report *loadtest.Report) error {
	f, err := os.Create(c.HTML)
	if err != nil {
		return fmt.Errorf("--html: %w", err)
	}
	return errors.Join(page.Write(f, report), f.Close())
}
