// Package timeline is the SQL load of `ringside loadtest`: clients read authors' latest posts and profiles, and now and
// then add a post. Package loadtest schedules the requests and judges the answers.
//
// A key of the plan is an author. A post's id is the version of its write, and each query returns the id of the
// author's latest post, so an answer that lacks an acknowledged post is stale.
//
// The load reads, writes and drops only the two tables that it has created, whose names are random.
package timeline
