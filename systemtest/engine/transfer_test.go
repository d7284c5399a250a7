package engine

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"

	"ringside/internal/rig"
)

const deposit = "update accounts set balance = balance + $2 where id = $1"

// pair returns an account of s1 and one of s2. All transactions lock them in this order, so none deadlocks.
func (b *bank) pair(n int64) (first, second int64) {
	return b.accountsOn[0][int(n)%len(b.accountsOn[0])], b.accountsOn[1][int(n/2)%len(b.accountsOn[1])]
}

// beginTransfer leaves a transaction open that has written on both shards.
func (b *bank) beginTransfer(ctx context.Context, conn *pgx.Conn, n, amount int64) error {
	from, to := b.pair(n)
	return cmp.Or(exec(ctx, conn, "begin"), exec(ctx, conn, deposit, from, -amount), exec(ctx, conn, deposit, to, amount))
}

func (b *bank) rollBack(ctx context.Context, conn *pgx.Conn, n int64) error {
	return cmp.Or(b.beginTransfer(ctx, conn, n, 100), exec(ctx, conn, "rollback"))
}

// failAtCommit violates a deferred constraint, on each shard in turn.
func (b *bank) failAtCommit(ctx context.Context, conn *pgx.Conn, n int64) error {
	return cmp.Or(
		b.beginTransfer(ctx, conn, n, 100),
		exec(ctx, conn, "insert into receipts values ($1, $2, 1), ($1, $2, 2)", b.accountsOn[n%2][0], n),
		failsWith("23505", exec(ctx, conn, "commit")))
}

// A ledger adds up the transfers that were acknowledged.
type ledger struct {
	*bank
	changes [accounts + 1]atomic.Int64 // by id
}

func (l *ledger) transfer(ctx context.Context, conn *pgx.Conn, n int64) error {
	amount := 1 + n%3
	if err := cmp.Or(l.beginTransfer(ctx, conn, n, amount), exec(ctx, conn, "commit")); err != nil {
		return err
	}
	from, to := l.pair(n)
	l.changes[from].Add(-amount)
	l.changes[to].Add(amount)
	return nil
}

// audit finds the total unchanged. It locks the accounts, since the shards share no snapshot.
func (l *ledger) audit(ctx context.Context, conn *pgx.Conn, _ int64) error {
	const lock = "select from accounts where id = any($1) for share"
	return cmp.Or(
		exec(ctx, conn, "begin"),
		exec(ctx, conn, lock, l.accountsOn[0]),
		exec(ctx, conn, lock, l.accountsOn[1]),
		expect(ctx, conn, []int64{accounts * openingBalance}, "select sum(balance)::int8 from accounts"),
		exec(ctx, conn, "commit"))
}

// check compares each balance through both ports of each sidecar. It leaves the balances cached.
func (l *ledger) check(t *testing.T) {
	for sidecar, s := range l.For(t).Sidecars {
		want := slices.Repeat([]int64{openingBalance}, accounts)
		for i := range want {
			want[i] += l.changes[i+1].Load()
			s.Want(fmt.Sprint(want[i]), "GET", fmt.Sprint("account:", i+1))
		}
		rig.Must(t, expect(t.Context(), l.clients[sidecar][0], want, "select balance from accounts order by id"))
	}
}
