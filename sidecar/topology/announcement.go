package topology

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// SwitchChannel is the shard channel on which the driver of a hand-over publishes Announcements.
const SwitchChannel = "rs:switch"

// Announcement marks, among the messages of one cache server, the point from which a hand-over counts as Handed or
// Cancelled there. The marker cannot do that: a subscriber reads it by another connection, and late. It lets the
// subscriber tell the keyspace notifications of copies and purges from those of clients.
type Announcement struct {
	From  string
	Since uint64
	Step  Step
}

// String is the message: "12 handed c1".
func (a Announcement) String() string { return fmt.Sprintf("%d %s %s", a.Since, a.Step, a.From) }

// ParseAnnouncement reads what String made.
func ParseAnnouncement(text string) (a Announcement, ok bool) {
	fields := strings.SplitN(text, " ", 3)
	if len(fields) != 3 {
		return a, false
	}
	since, err := strconv.ParseUint(fields[0], 10, 64)
	step := slices.Index(stepNames[:], fields[1])
	if err != nil || step < 0 {
		return a, false
	}
	return Announcement{From: fields[2], Since: since, Step: Step(step)}, true
}
