package timeline

import (
	"context"
	"crypto/rand"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/loadtest"
)

// In all statements %[1]s is the table of authors and %[2]s that of posts. createSQL is one transaction.
const (
	createSQL = `
create table %[1]s (id int primary key, name text not null);
create table %[2]s (author int, id bigint, body text not null, primary key (author, id));
insert into %[1]s select a, 'author ' || a from generate_series(1, %[3]d) a;
insert into %[2]s select a, p, 'post ' || p from generate_series(1, %[3]d) a, generate_series(1, 10) p`
	dropSQL = `drop table %[1]s, %[2]s`
)

const (
	connectLimit = 10 * time.Second
	ddlLimit     = 10 * time.Minute
)

// Plan returns the defaults of the load. Authors are drawn evenly, so that each cache server has an equal share of the
// hits.
func Plan() loadtest.Plan {
	p := loadtest.DefaultPlan()
	p.Rate, p.Duration, p.Reads = 1000, 90*time.Second, 0.99
	p.Pattern, p.Keys, p.Zipf = "author:{id}", 1000, 0
	p.VersionColumn, p.TextColumn = versionColumn, "body"
	return p
}

// Tables are the tables of one run.
type Tables struct {
	Authors, Posts string // their names, in the role's default schema

	urls []string // of the SQL ports
}

// Create creates and fills the tables through one of urls, which lead to the same database. The caller drops them.
func Create(ctx context.Context, urls []string, authors int) (*Tables, error) {
	prefix := "loadtest_" + strings.ToLower(rand.Text()[:8])
	t := &Tables{Authors: prefix + "_authors", Posts: prefix + "_posts", urls: urls}
	if err := t.exec(ctx, fmt.Sprintf(createSQL, t.Authors, t.Posts, authors)); err != nil {
		return nil, fmt.Errorf("creating the tables %s and %s: %w", t.Authors, t.Posts, err)
	}
	return t, nil
}

// Drop drops the tables.
func (t *Tables) Drop(ctx context.Context) error {
	if err := t.exec(ctx, t.statement(dropSQL)); err != nil {
		return fmt.Errorf("dropping the tables %s and %s: %w", t.Authors, t.Posts, err)
	}
	return nil
}

func (t *Tables) statement(format string) string { return fmt.Sprintf(format, t.Authors, t.Posts) }

// exec uses the first port that answers, since a scenario may have killed a sidecar.
func (t *Tables) exec(ctx context.Context, sql string) error {
	ctx, cancel := context.WithTimeout(ctx, ddlLimit)
	defer cancel()
	conn, err := connect(ctx, t.urls[0])
	for i := 1; err != nil && i < len(t.urls); i++ {
		conn, err = connect(ctx, t.urls[i])
	}
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close(ctx) }() // the outcome is known by then
	_, err = conn.Exec(ctx, sql)
	return err
}

func connect(ctx context.Context, url string) (*pgx.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, connectLimit)
	defer cancel()
	return pgx.Connect(ctx, url)
}
