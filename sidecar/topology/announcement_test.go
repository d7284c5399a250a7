package topology

import "testing"

func TestAnnouncementsAreReadAsWritten(t *testing.T) {
	for _, want := range []Announcement{{"c1", 12, Handed}, {"two words", 1, Cancelled}} {
		if got, ok := ParseAnnouncement(want.String()); !ok || got != want {
			t.Errorf("%q is read as %+v, %v", want, got, ok)
		}
	}
	for _, text := range []string{"", "12 handed", "x handed c1", "12 gone c1"} {
		if got, ok := ParseAnnouncement(text); ok {
			t.Errorf("%q is read as %+v", text, got)
		}
	}
}
