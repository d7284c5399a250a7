package pollrelay

import (
	"crypto/rand"
	"maps"
	"slices"
	"time"
)

const (
	ticketSize = 8
	// listSize is how many tickets a list keeps: those of more than a view_ttl, at the pace of Channel.Announce.
	listSize = 32
)

// ticket names one poll. It is a string of ticketSize random bytes.
type ticket string

func newTicket() ticket {
	b := make([]byte, ticketSize)
	_, _ = rand.Read(b) // never fails
	return ticket(b)
}

// parseList returns the tickets of a stored list, the oldest first.
func parseList(stored string) []ticket {
	list := make([]ticket, len(stored)/ticketSize)
	for i := range list {
		list[i] = ticket(stored[i*ticketSize:][:ticketSize])
	}
	return list
}

// sightings has, for each ticket, when the last probe was sent that found it at the end of one server's list.
type sightings map[ticket]time.Time

// note records a probe, and forgets the tickets that have left the list.
func (s sightings) note(list []ticket, sent time.Time) {
	maps.DeleteFunc(s, func(t ticket, _ time.Time) bool { return !slices.Contains(list, t) })
	if len(list) > 0 {
		s[list[len(list)-1]] = sent
	}
}

// dateOf returns a time at which t had not been appended to the list yet, if there is one.
func (s sightings) dateOf(t ticket, list []ticket) (time.Time, bool) {
	for i := slices.Index(list, t) - 1; i >= 0; i-- {
		if sent, seen := s[list[i]]; seen {
			return sent, true
		}
	}
	return time.Time{}, false
}
