package deadlock

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
)

// A scene implements Cluster. A wait "1:AB" says that client A waits on shard 1 for B, and "1:AB~" that it has just
// begun to. Later letters are younger. M yields, Q is queued for a session, U and V are of a silent sidecar, and X is
// connected to the server itself.
type scene struct {
	waits, laterWaits string // before and after the sidecars are asked; the same if the latter is empty
	withholds         bool

	asked  bool
	broken []string
}

func idOf(letter byte) int {
	if letter == 'X' {
		return -1
	}
	return int(letter)
}

func (s *scene) Shards() []string { return []string{"1", "2", "3", "down"} }

func (s *scene) Query(_ context.Context, shard, sql string) ([]byte, error) {
	if shard == "down" || (s.withholds && sql == exactWaitsSQL) {
		return nil, errors.New("refused")
	}
	waits := s.waits
	if s.asked && s.laterWaits != "" {
		waits = s.laterWaits
	}
	var rows []waitRow
	for w := range strings.FieldsSeq(waits) {
		row := waitRow{Waiter: idOf(w[2]), Blocker: idOf(w[3]), Instance: w}
		if !strings.HasSuffix(w, "~") {
			row.Seconds = 60
		}
		if w[:1] == shard {
			rows = append(rows, row)
		}
	}
	return json.Marshal(reading{Waits: rows})
}

func (s *scene) OwnClients() (all []Client) {
	for _, letter := range []byte("ABCMQ") {
		c := Client{ID: uint32(letter), Began: int64(letter), Yields: letter == 'M', Queued: letter == 'Q'}
		for _, shard := range s.Shards() {
			c.Sessions = append(c.Sessions, Session{shard, idOf(letter)})
		}
		all = append(all, c)
	}
	return all
}

func (s *scene) AllClients(context.Context) []Client {
	s.asked = true
	return s.OwnClients()
}

func (s *scene) Break(c Client, cycle *Cycle) {
	verdict := fmt.Sprintf("%c on %s", c.ID, cycle.Waits[0].Waiter.Shard)
	if !cycle.Proven {
		verdict += "?"
	}
	s.broken = append(s.broken, verdict)
}

func TestTheVictimsOfARound(t *testing.T) {
	for _, c := range []struct {
		name  string
		scene scene
		want  []string
	}{
		{"a chain", scene{waits: "1:AB 2:BC"}, nil},
		{"two shards", scene{waits: "1:AB 2:BA"}, []string{"B on 2"}},
		{"three shards", scene{waits: "1:AC 2:CB 3:BA"}, []string{"C on 2"}},
		{"a younger client behind the cycle", scene{waits: "1:AB 2:BA 2:CA"}, []string{"B on 2"}},
		{"a younger client within one shard", scene{waits: "1:AC 1:CB 2:BA"}, []string{"B on 2"}},
		{"through a direct connection", scene{waits: "1:AX 1:XB 2:BA"}, []string{"B on 2"}},
		{"equal process ids on two servers", scene{waits: "1:AX 2:XA"}, nil},
		{"the server's own", scene{waits: "1:AB 1:BA 2:MC 2:CM"}, nil},
		{"a young wait", scene{waits: "1:AB~ 2:BA"}, nil},
		{"a wait that has ended", scene{waits: "1:AB 2:BA", laterWaits: "2:BA"}, nil},
		{"a wait that has begun anew", scene{waits: "1:AB 2:BA", laterWaits: "1:AB' 2:BA"}, nil},
		{"a migration yields at once", scene{waits: "2:MA~ 1:AM~"}, []string{"M on 2"}},
		{"a migration spares a younger client", scene{waits: "2:MQ 1:QM"}, []string{"M on 2"}},
		{"a migration in one shard's queue", scene{waits: "1:MA 2:AB 1:BM"}, []string{"M on 1"}},
		{"a migration's waiters fill a pool", scene{waits: "2:MQ 1:AM"}, []string{"M on 2?"}},
		{"a migration behind a long transaction", scene{waits: "2:MB 1:AM"}, nil},
		{"a silent sidecar", scene{waits: "1:AU 2:VA"}, []string{"A on 1?"}},
		{"a silent sidecar that waits for nothing", scene{waits: "1:AU 2:BA"}, nil},
		{"no pg_blocking_pids", scene{waits: "1:AB 2:BA", withholds: true}, []string{"B on 2?"}},
	} {
		NewDetector(&c.scene, slog.New(slog.DiscardHandler)).round(t.Context())
		if !slices.Equal(c.scene.broken, c.want) {
			t.Errorf("%s: got %q, want %q", c.name, c.scene.broken, c.want)
		}
	}
}

func TestAnOrdinaryWaitAsksNoOtherSidecar(t *testing.T) {
	s := &scene{waits: "1:AU 1:BA 2:CB"}
	NewDetector(s, slog.New(slog.DiscardHandler)).round(t.Context())
	if s.asked {
		t.Error("the detector has asked the other sidecars")
	}
}
