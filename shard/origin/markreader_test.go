package origin

import (
	"testing"

	"github.com/jackc/pgx/v5/pgtype"

	"ringside/internal/local/realpg"
	"ringside/internal/rig"
)

func TestAWALLocationIsReadInBytes(t *testing.T) {
	for text, want := range map[string]walLocation{"0/16B3748": 0x16B3748, "1A/F0000028": 0x1A_F0000028} {
		var got walLocation
		if err := got.ScanText(pgtype.Text{String: text, Valid: true}); err != nil || got != want {
			t.Errorf("%s: %#x, %v; want %#x", text, got, err, want)
		}
	}
}

// Guards P3: with the former timeline, a standby of the former primary would pass for one of the new.
func TestAMarkHasTheTimelineOfAPromotedPrimary(t *testing.T) {
	t.Parallel()
	primary := rig.OwnPostgres(t, nil)
	pair := primary.Pair(t, realpg.Asynchronous)
	var marks markReader
	wantTimeline := func(want int64) {
		t.Helper()
		conn := rig.Connect(t, primary.DSN())
		for range 2 { // the second mark is a brief one
			var before position
			rig.Must(t, conn.QueryRow(t.Context(), `select `+markSQL).Scan(before.columns()...))
			mark, _, err := marks.read(t.Context(), &pool{}, conn)
			if err != nil || mark.timeline != want || mark.database != before.database || mark.lsn < before.lsn {
				t.Fatalf("the mark is %+v, %v; want timeline %d, and no less than %+v", mark, err, want, before)
			}
		}
	}
	wantTimeline(1)
	pair.Failover()
	wantTimeline(2)
}
