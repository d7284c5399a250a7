package origin

import (
	"context"
	"encoding/json"
	"errors"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"ringside/internal/pgcatalog"
	"ringside/internal/sql/bind"
)

// A trigger draws from its own shard's copy of a sequence. So a write that fires it on another shard than the home
// shard is refused, unless an operator has set the copies apart.

const (
	// For so long a comparison stands. Copies that are apart stay so for many more values than that.
	apartFor    = 10 * time.Second
	notApartFor = time.Second
)

// errUncompared says that a write needs sequenceCopies.compare before it can be built.
var errUncompared = errors.New("the shards' copies of a sequence have not been compared")

// comparison is what the shards have last said of a sequence.
type comparison struct {
	apart  bool
	shards int // that were asked
	until  time.Time
}

// sequenceCopies knows which sequences are apart. It is safe for concurrent use.
type sequenceCopies struct {
	fleet *Fleet

	mu    sync.Mutex
	known map[string]comparison
}

func newSequenceCopies(f *Fleet) *sequenceCopies {
	return &sequenceCopies{fleet: f, known: map[string]comparison{}}
}

// last returns the comparison of a sequence, if there is one among the present shards.
func (c *sequenceCopies) last(sequence string) (last comparison, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	last = c.known[sequence]
	return last, last.shards == len(*c.fleet.current.Load())
}

func (c *sequenceCopies) record(sequence string, apart bool, shards int) {
	life := notApartFor
	if apart {
		life = apartFor
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.known[sequence] = comparison{apart, shards, time.Now().Add(life)}
}

// refusalOf returns why a write with this code is refused, or nothing. Its error is errUncompared.
func (c *sequenceCopies) refusalOf(draws []bind.Code) (string, error) {
	for _, code := range draws {
		switch last, ok := c.last(code.Uses); {
		case !ok || time.Now().After(last.until):
			return "", errUncompared
		case !last.apart:
			return code.String() + ". " + code.Cure(), nil
		}
	}
	return "", nil
}

// compare renews the comparisons that are due. Other writes go on by the last one meanwhile, and so do all while a
// shard does not answer. The caller must have no session, or the writers of two shards could wait for each other's.
func (c *sequenceCopies) compare(ctx context.Context, draws []bind.Code) error {
	for _, code := range draws {
		last, ok := c.last(code.Uses)
		if ok && time.Now().Before(last.until) {
			continue
		}
		if ok {
			c.record(code.Uses, last.apart, last.shards)
		}
		if err := c.ask(ctx, code.Uses); err != nil && !ok {
			return err
		}
	}
	return nil
}

func (c *sequenceCopies) ask(ctx context.Context, sequence string) error {
	const sql = `select coalesce(ringside.sequence_state($1::text), 'null')::text`
	pools := *c.fleet.current.Load()
	var home pgcatalog.Sequence
	var others []pgcatalog.Sequence
	for name, p := range pools {
		var encoded []byte
		err := c.fleet.askOfSequences(ctx, name, "select", func(ctx context.Context, conn *pgx.Conn) error {
			return conn.QueryRow(ctx, sql, sequence).Scan(&encoded)
		})
		if err != nil {
			return err
		}
		var state pgcatalog.Sequence
		if err := json.Unmarshal(encoded, &state); err != nil {
			return err
		}
		if _, isHome := p.cfg.Layout.JudgesCode(name); isHome {
			home = state
		} else {
			others = append(others, state)
		}
	}
	c.record(sequence, pgcatalog.Apart(home, others), len(pools))
	return nil
}
