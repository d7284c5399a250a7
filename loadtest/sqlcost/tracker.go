package main

import "fmt"

// The size of an issue tracker.
const (
	trackerUsers    = 40
	trackerProjects = 12
	trackerIssues   = 6000
)

// trackerSchema has the indexes that its statements can use. Two of its join tables have no key, as in Rails.
const trackerSchema = `
create table settings (name text primary key, value text, updated int);
create table users (id int primary key, login text, name text, mail text, active bool);
create table projects (id int primary key, name text, description text, public bool);
create table roles (id int primary key, name text, permissions text[]);
create table members (id int primary key, user_id int, project_id int);
create table member_roles (member_id int, role_id int);
create table trackers (id int primary key, name text);
create table projects_trackers (project_id int, tracker_id int);
create table statuses (id int primary key, name text, closed bool);
create table issues (id int primary key, project_id int, tracker_id int, status_id int, author_id int,
	subject text, description text, updated bigint);
create table journals (id serial primary key, issue_id int, user_id int, notes text);

insert into settings select 'setting ' || i, md5(i::text), i from generate_series(1, 30) i;
insert into users select i, 'user' || i, 'User ' || i, 'user' || i || '@example.com', true from generate_series(1, %[1]d) i;
insert into projects select i, 'Project ' || i, repeat(md5(i::text), 4), i %% 3 > 0 from generate_series(1, %[2]d) i;
insert into roles select i, 'Role ' || i, '{view_issues,edit_issues,add_notes}' from generate_series(1, 4) i;
insert into members select u * %[2]d + p, u, p from generate_series(1, %[1]d) u, generate_series(1, %[2]d) p
	where (u + p) %% 3 = 0;
insert into member_roles select id, 1 + id %% 4 from members;
insert into trackers values (1, 'Bug'), (2, 'Feature'), (3, 'Support');
insert into projects_trackers select p.id, t.id from projects p, trackers t;
insert into statuses select i, 'Status ' || i, i > 4 from generate_series(1, 6) i;
insert into issues select i, 1 + i %% %[2]d, 1 + i / 7 %% 3, 1 + i / 13 %% 6, 1 + i / 5 %% %[1]d, 'Issue ' || i,
	repeat(md5(i::text), 8), i from generate_series(1, %[3]d) i;
insert into journals (issue_id, user_id, notes) select 1 + i %% %[3]d, 1 + i %% %[1]d, md5(i::text)
	from generate_series(1, 2 * %[3]d) i;

create index on members (user_id);
create index on members (project_id);
create index on member_roles (member_id);
create index on projects_trackers (project_id);
create index on issues (project_id, updated);
create index on journals (issue_id)`

// tracker is the tables of an issue tracker. Its loads are the scripts below, and a browser.
func tracker() workload {
	return tablesOf(fmt.Sprintf(trackerSchema, trackerUsers, trackerProjects, trackerIssues))
}

const issueJoin = `select i.id, i.subject, s.name, u.name
from issues i join statuses s on s.id = i.status_id join users u on u.id = i.author_id `

var (
	// hotJoinScript reads the first page of a project's open issues.
	hotJoinScript = fmt.Sprintf("\\set project random(1, %d)\n", trackerProjects) +
		issueJoin + "where i.project_id = :project and not s.closed order by i.updated desc limit 25\n"
	// coldJoinScript reads one issue, with a parameter that never repeats. So cheap a join shows a miss's cost most.
	coldJoinScript = fmt.Sprintf("\\set id random(1, %d)\n\\set since random(-1000000000000000, 0)\n", trackerIssues) +
		issueJoin + "where i.id = :id and i.updated > :since\n"
)
