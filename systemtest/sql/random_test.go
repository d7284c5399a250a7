package sql

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"

	"ringside/internal/rig"
)

// randomTexts are what a random client sends. A text that is listed twice is sent twice as often.
var randomTexts = []string{
	readRow, readRow, visitRow, visitRow, visitRow + " returning visits", readTenRows, readRow + " for update", repeatRow,
	"select 1", "select 1 / (random() * 0)::int", "",
	"begin", "begin", "commit", "commit", "rollback", "rollback", "commit and chain",
	"savepoint s", "release s", "rollback to s",
	"set work_mem = '7MB'", "set local work_mem = '8MB'", "reset work_mem", "show work_mem", "show work_mem",
	"select set_config('work_mem', '9MB', false)", "set time zone 'Asia/Tokyo'", "reset all",
	"deallocate s1", "deallocate all",
}

func pick[T any](r *rand.Rand, from ...T) T { return from[r.IntN(len(from))] }

// randomRequest returns messages that get exactly one ReadyForQuery.
func randomRequest(r *rand.Rand) (messages []pgproto3.FrontendMessage) {
	n := pick(r, 1, 1, 1, 2, 3)
	if r.IntN(2) == 0 {
		var texts []string
		for range n {
			texts = append(texts, pick(r, randomTexts...))
		}
		return append(messages, msgQuery(strings.Join(texts, "; ")))
	}
	for range n {
		sql, statement, portal := pick(r, randomTexts...), pick(r, "", "s1", "s2"), pick(r, "", "", "p")
		messages = append(messages, pick(r,
			msgsOnce(sql), msgsOnce(sql), msgsOnce(sql), msgsOnce(sql), msgsRun(statement), msgsRun(statement),
			[]pgproto3.FrontendMessage{msgClose('S', statement), msgParse(statement, sql)},
			[]pgproto3.FrontendMessage{msgParse(statement, sql), msgDescribe('S', statement), msgFlush},
			[]pgproto3.FrontendMessage{msgParse("", readTenRows), msgBind(portal, ""), msgExecute(portal, 3)},
			[]pgproto3.FrontendMessage{msgExecute("p", 3)},
		)...)
	}
	return append(messages, msgSync)
}

// TestRandomMessages sends what no scenario has thought of. RINGSIDE_SQL_SEEDS=1000 makes it try more.
func TestRandomMessages(t *testing.T) {
	seeds := numberFromEnvironment(t, "RINGSIDE_SQL_SEEDS", rig.Size[uint64](3, 10))
	var scenarios []scenario
	for seed := range seeds {
		scenarios = append(scenarios, scenario{name: fmt.Sprint("seed ", seed), run: func(p *play) {
			r := rand.New(rand.NewPCG(seed, 0))
			clients := []*actor{p.client(), p.client()}
			for range 10 {
				a := pick(r, clients...)
				for range 8 {
					request := randomRequest(r)
					if a.w.TxStatus == 'E' { // else most requests would only be refused
						sql := pick(r, "rollback", "rollback to s", "rollback to s", "commit", readRow)
						request = pick(r, []pgproto3.FrontendMessage{msgQuery(sql)}, append(msgsOnce(sql), msgSync))
					}
					a.send(request...)
					a.until("Ready")
				}
				a.query(pick(r, "commit", "rollback"))
				p.shuffle()
			}
		}})
	}
	likePostgres(t, scenarios)
}
