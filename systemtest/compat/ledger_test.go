package compat

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"ringside/internal/rig"
)

const (
	accountsPerCommit = 16   // enough for both shards to get some
	firstLedgerUser   = 9000 // beyond the ids of any dataset
	ledgerUsers       = 4
)

// A ledger is what a test expects of the SQL endpoint. Each commit writes one value into the sharded table accounts,
// whose ids come from a sequence, into the reference table plans, and into cached rows of users.
type ledger struct {
	shards []string // DSNs
	ids    set      // of all accounts
	value  string   // of the last commit
}

// newLedger creates the tables. The caller makes them a sharded and a reference table.
func newLedger(t *testing.T, shards []string) *ledger {
	t.Helper()
	for _, dsn := range shards {
		query(t, dsn, "create table public.plans (id int primary key, name text)")
		query(t, dsn, "create table public.accounts (id bigserial primary key, plan int, name text)")
	}
	query(t, shards[0], "insert into public.plans values (1, 'none')")
	return &ledger{shards: shards, ids: set{}}
}

// write commits one transaction across the shards, and fails if it is given an id a second time.
func (l *ledger) write(t *testing.T, s *rig.Sidecar) {
	t.Helper()
	l.value = fmt.Sprintf("%s-%d", s.Name, len(l.ids))
	statements := []string{
		"begin",
		"update plans set name = '" + l.value + "'",
		"insert into accounts (plan) values (1)" + strings.Repeat(", (1)", accountsPerCommit-1) + " returning id::text",
		"update accounts set name = '" + l.value + "'",
	}
	for i := range ledgerUsers {
		statements = append(statements, fmt.Sprintf(
			"insert into users (id, name) values (%d, '%s') on conflict (id) do update set name = excluded.name",
			firstLedgerUser+i, l.value))
	}
	want := len(l.ids) + accountsPerCommit
	drawn := query(t, s.DSN(), append(statements, "commit")...)
	for _, id := range drawn {
		l.ids[id] = true
	}
	if len(l.ids) != want {
		t.Fatalf("%s has drawn the ids %v, want %d new ones", s.Name, drawn, accountsPerCommit)
	}
}

// users are the ledger's cached rows, as the Redis port shows them.
func (l *ledger) users() (d dataset) {
	for i := range ledgerUsers {
		d = append(d, newEntry(fmt.Sprintf("HGET user:%d name", firstLedgerUser+i), l.value))
	}
	return d
}

// check wants the last commit on both ports of a sidecar, and on every shard.
func (l *ledger) check(t *testing.T, s *rig.Sidecar) {
	t.Helper()
	l.users().check(t, s)
	var byKey []string
	for i := range ledgerUsers {
		byKey = append(byKey, fmt.Sprintf("select name from users where id = %d", firstLedgerUser+i))
	}
	if got := query(t, s.DSN(), byKey...); !slices.Equal(got, slices.Repeat([]string{l.value}, ledgerUsers)) {
		t.Fatalf("the SQL port of %s has the users %q, want %s", s.Name, got, l.value)
	}
	current := fmt.Sprintf("select a.id::text from public.accounts a join public.plans p on p.id = a.plan "+
		"where a.name = '%[1]s' and p.name = '%[1]s'", l.value)
	got := query(t, s.DSN(), current)
	if slices.Sort(got); !slices.Equal(got, l.ids.without(nil)) {
		t.Fatalf("%s finds %s in the accounts %v, want %v", s.Name, l.value, got, l.ids.without(nil))
	}
	for i, dsn := range l.shards {
		if len(query(t, dsn, current)) == 0 {
			t.Fatalf("shard s%d has no part of the commit %s", i+1, l.value)
		}
	}
}
