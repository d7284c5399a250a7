package sql

import (
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"

	"ringside/internal/rig"
)

// pairedLedger has accounts whose cash adds up to 0, and whose bank adds up to 0 with the vault. Each transfer also
// counts up the version of both its accounts, which are always the same two.
const pairedLedger = `
create table accounts (id bigint primary key, cash int not null default 0, bank int not null default 0,
	version int not null default 0);
create table copies (id bigint primary key, cash int not null);
create table vault (bank int not null); create table totals (total bigint)`

// Guards P10 at the settings of init, under transfers through two sidecars that are killed again and again.
func TestNoReadIsTorn(t *testing.T) {
	t.Parallel()
	const pairs = 20
	c := start(t, plan{
		shards: 2, sidecars: 4, config: "verify_rate: 0", schema: pairedLedger,
		sharded: map[string]string{"accounts": "id", "copies": "id"}, endpoint: []string{"cached_tables: [accounts, vault]"},
		keyspaces: []string{`{ name: account, pattern: "account:{id:int}", table: accounts, value: version, ttl: 10m }`},
	}.withSettingsOfInit())
	l := &ledger{cluster: c, writers: c.Sidecars[2:]}
	ids := [2][]int64{c.keysOn(0, 1, pairs), c.keysOn(1, 1, pairs)}
	admin := l.connect(c.First())
	admin.exec("insert into accounts (id) select unnest($1::int8[] || $2::int8[])", ids[0], ids[1])
	admin.exec("insert into vault values (0)")

	stop := l.write(func() string {
		pair := rand.N(pairs)
		sql := fmt.Sprintf(`update accounts set cash = cash - 1, version = version + 1 where id = %d;
			update accounts set cash = cash + 1, version = version + 1 where id = %d`, ids[0][pair], ids[1][pair])
		if rand.N(4) == 0 {
			sql += fmt.Sprintf("; update accounts set bank = bank + 1 where id = %d; update vault set bank = bank - 1", ids[1][pair])
		}
		return sql
	}, rig.Size[int64](100, 500))

	var reads, refused atomic.Int64
	var readers sync.WaitGroup
	for reader := range 4 {
		first, second := l.connect(c.Sidecars[reader%2]), l.connect(c.Sidecars[1-reader%2])
		redis := rig.DialRedis(t, c.Sidecars[1-reader%2].Redis, 0)
		sums := [][]string{
			{"select sum(cash) from accounts"},
			{"select cash from accounts order by id"},
			{"select sum(a.bank) + min(v.bank) from accounts a, vault v"},
			{"begin", "declare c cursor for select cash from accounts", "fetch all c", "commit"},
			{"begin", fmt.Sprintf("insert into copies select id + %d, cash from accounts returning cash", 1000*reader), "rollback"},
			{"insert into totals select sum(cash) from accounts returning total"},
		}
		// byKey reads one account of a pair, and then has another client read the other one.
		byKey := func(turn int) (behind int, _ error) {
			const read = "select version from accounts where id = "
			pair, side := rand.N(pairs), turn%2
			seen, err := sumOf(first, fmt.Sprint(read, ids[side][pair]))
			if err != nil {
				return 0, err
			}
			other, err := sumOf(second, fmt.Sprint(read, ids[1-side][pair]))
			if turn%3 == 0 {
				if n, notNumber := strconv.Atoi(redis.Try("GET", fmt.Sprint("account:", ids[1-side][pair]))); notNumber == nil {
					other = min(other, n)
				}
			}
			return max(seen-other, 0), err
		}
		readers.Go(func() {
			for turn := 0; reads.Load() < rig.Size[int64](400, 100_000) && !t.Failed(); turn++ {
				what, wrong, err := "a read by key", 0, error(nil)
				if way := rand.N(len(sums) + 2); way < len(sums) {
					what = fmt.Sprint(sums[way])
					wrong, err = sumOf(first, sums[way]...)
				} else {
					wrong, err = byKey(turn)
				}
				switch {
				case sqlState(err) == "40001": // a dead sidecar's branch has outlasted lock_wait
					refused.Add(1)
					_, _ = first.try("rollback") // the next read shows an error
				case err != nil || wrong != 0:
					t.Errorf("%s is off by %d, %v", what, wrong, err)
				default:
					reads.Add(1)
				}
			}
		})
	}
	readers.Wait()
	commits, killed := stop()
	t.Logf("%d whole reads and %d with 40001, during %d transfers and %d kills", reads.Load(), refused.Load(), commits, killed)
}
