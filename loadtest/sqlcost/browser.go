package main

import (
	"context"
	"time"

	"ringside/internal/local/realpg"
	"ringside/loadtest/internal/bench"
)

// pagesPerSecond is the pace of a browser. At a fixed pace, what a server spends on its upkeep counts in full.
const pagesPerSecond = 50

// A browser sends the statements of the tracker's pages as an ORM does: many small prepared ones, one after the other.
// All browsers ask for the same pages in the same order.
type browser struct {
	*client
	meter serverMeter
	edits int
}

// newBrowser connects to dsn, which leads to server.
func newBrowser(ctx context.Context, r *bench.Runner, dsn string, server *realpg.Server) (b *browser, err error) {
	b = &browser{}
	if b.client, err = newClient(ctx, r, dsn, 1); err == nil {
		b.meter, err = newServerMeter(ctx, r, server)
	}
	return b, err
}

// browse asks for so many pages. It returns the number of their statements, and the processor time that all of the
// server's processes have spent meanwhile, in microseconds for each statement.
func (b *browser) browse(ctx context.Context, pages int) (statements, each float64, _ error) {
	b.statements = 0
	cost, err := b.meter.during(ctx, func() error {
		pace := time.NewTicker(time.Second / pagesPerSecond)
		defer pace.Stop()
		return b.repeat(pages, func() {
			<-pace.C
			b.page(ctx)
		})
	})
	return float64(b.statements), cost.per(b.statements).whole, err
}

// page sends what every page needs, and then a list, an issue, an overview or, once in twenty, an edit.
func (b *browser) page(ctx context.Context) {
	// Recent issues are read far more often than old ones.
	issue := trackerIssues - int(trackerIssues*b.random.Float64()*b.random.Float64()*b.random.Float64())
	user, project := 1+b.random.IntN(trackerUsers), 1+issue%trackerProjects
	b.ask(ctx, "select max(updated) from settings")
	b.ask(ctx, "select * from users where active and id = $1 limit 1", user)
	b.ask(ctx, "select * from projects where id = $1 limit 1", project)
	b.ask(ctx, `select distinct r.*, m.project_id from roles r join member_roles mr on mr.role_id = r.id
		join members m on m.id = mr.member_id where m.user_id = $1 order by m.project_id, r.id`, user)
	b.ask(ctx, `select id, name from projects p
		where public or exists (select from members m where m.project_id = p.id and m.user_id = $1) order by name`, user)
	b.ask(ctx, `select t.* from trackers t join projects_trackers pt on pt.tracker_id = t.id
		where pt.project_id = $1 order by t.id`, project)
	switch n := b.random.IntN(100); {
	case n < 30:
		b.list(ctx, project)
	case n < 80:
		b.show(ctx, project, issue)
	case n < 95:
		b.ask(ctx, `select i.tracker_id, s.closed, count(*) from issues i join statuses s on s.id = i.status_id
			where i.project_id = $1 group by 1, 2 order by 1, 2`, project)
		b.members(ctx, project)
	default:
		b.edit(ctx, user, issue)
	}
}

func (b *browser) members(ctx context.Context, project int) {
	b.ask(ctx, `select u.id, u.name, r.name from users u join members m on m.user_id = u.id
		join member_roles mr on mr.member_id = m.id join roles r on r.id = mr.role_id
		where m.project_id = $1 and u.active order by u.id, r.id`, project)
}

func (b *browser) list(ctx context.Context, project int) {
	const open = "where i.project_id = $1 and not s.closed"
	b.ask(ctx, "select * from statuses order by id")
	b.members(ctx, project)
	b.ask(ctx, "select count(*) from issues i join statuses s on s.id = i.status_id "+open, project)
	b.ask(ctx, issueJoin+open+" order by i.updated desc limit 25 offset $2", project, 25*b.random.IntN(2))
}

func (b *browser) show(ctx context.Context, project, issue int) {
	b.ask(ctx, "select * from issues where id = $1 limit 1", issue)
	b.ask(ctx, `select j.*, u.name from journals j join users u on u.id = j.user_id
		where j.issue_id = $1 order by j.id`, issue)
	b.ask(ctx, "select * from trackers where id = $1 limit 1", 1+issue/7%3)
	b.ask(ctx, "select * from users where id = $1 limit 1", 1+issue/5%trackerUsers)
	b.ask(ctx, "select * from statuses order by id")
	b.members(ctx, project)
}

func (b *browser) edit(ctx context.Context, user, issue int) {
	b.edits++
	b.ask(ctx, "select * from issues where id = $1 limit 1", issue)
	b.ask(ctx, "begin")
	b.ask(ctx, "update issues set status_id = $1, updated = $2 where id = $3",
		1+b.random.IntN(6), trackerIssues+b.edits, issue)
	b.ask(ctx, "insert into journals (issue_id, user_id, notes) values ($1, $2, 'edited') returning id", issue, user)
	b.ask(ctx, "commit")
}
