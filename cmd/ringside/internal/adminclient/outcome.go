package adminclient

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"ringside/internal/display"
	"ringside/internal/each"
	"ringside/sidecar/admin"
	"ringside/sidecar/topology"
)

// CacheServer returns the progress of the named cache server. A server that is not listed has the state admin.Gone.
func CacheServer(p *admin.Progress, name string) admin.ServerProgress {
	if i := slices.IndexFunc(p.Servers, func(s admin.ServerProgress) bool { return s.Name == name }); i >= 0 {
		return p.Servers[i]
	}
	return admin.ServerProgress{Name: name, State: admin.Gone}
}

// changeDone decides from one poll whether a change that was committed in the given epoch is carried out. An error
// means that further waiting is pointless, or that the change lost keys.
func changeDone(p *admin.Progress, change admin.Change, epoch uint64) (bool, error) {
	if p.Epoch < epoch { // this sidecar has not seen the change yet
		return false, nil
	}
	if ofDatabase(change) {
		done, err := databaseDone(p, change)
		if done || err != nil {
			err = cmp.Or(lostSince(p, epoch), err)
		}
		return done, err
	}
	s := CacheServer(p, change.Name)
	done, superseded := outcome(change.Verb, s.State, p.Changing)
	if superseded != "" {
		if p.Format > 1 { // a cancellation can begin and end between two polls
			superseded += ", or the change was taken back"
		}
		return false, fmt.Errorf("%s is %s: %s", change.Name, s.State, superseded)
	}
	if err := cmp.Or(obstacle(p, change), databaseStays(p, change)); err != nil {
		return false, cmp.Or(lostSince(p, epoch), err)
	}
	if !done {
		return false, nil
	}
	return change.Verb != admin.ClaimCache || s.Well && !s.Pending, lostSince(p, epoch)
}

// outcome decides from the server's state whether a change is carried out, or how a later change has superseded it.
func outcome(verb admin.Verb, state topology.State, changing bool) (done bool, superseded string) {
	switch {
	case verb == admin.CancelChange:
		return !changing, ""
	case verb == admin.RemoveCache:
		return state == admin.Gone, ""
	case state == admin.Gone && verb == admin.DrainCache:
		return true, "" // drained and removed between two polls
	case state == admin.Gone:
		return false, "another command removed it"
	case verb == admin.DrainCache && state != topology.Draining:
		return false, "another command gave it a weight again"
	case verb == admin.DrainCache:
		return !changing, ""
	case state == topology.Draining:
		return false, "another command is draining it"
	case verb == admin.AddCache || verb == admin.ClaimCache || state == topology.Joining:
		return state == topology.Active && !changing, ""
	}
	return !changing, ""
}

const remedy = "Fix that and it resumes automatically, or run"

// stopped returns why a hand-over does not go on until an operator acts, or nil.
func stopped(p *admin.Progress) error {
	for _, h := range p.Handovers {
		if h.Stopped && !p.Cancelling {
			return fmt.Errorf("the change is stopped, and the keys stay where they are: %s. %s %s",
				display.Printable(h.Fault), remedy, p.WayOut(h))
		}
	}
	return nil
}

// obstacle returns why a change cannot complete until an operator acts, or nil.
func obstacle(p *admin.Progress, change admin.Change) error {
	verb := change.Verb
	// A removal hands keys over only to move the whole databases of its server.
	movesDatabase := !change.LoseKeys &&
		slices.ContainsFunc(p.Databases, func(d admin.Database) bool { return d.From == change.Name })
	if err := stopped(p); err != nil && (verb != admin.RemoveCache || movesDatabase) {
		return err
	}
	s := CacheServer(p, change.Name)
	// A sidecar that reports no format reports no weights either.
	otherWeight := verb == admin.WeighCache && p.Format > 0 && s.State != admin.Gone && int64(s.Weight) != change.Weight
	switch {
	case verb == admin.CancelChange, verb == admin.RemoveCache, verb == admin.ClaimCache:
	case p.Cancelling, otherWeight:
		return errors.New("the change was taken back, or another one was made")
	case s.Refused && s.State == topology.Joining:
		return fmt.Errorf("%s cannot join: %s. %s `ringside cache cancel`",
			display.Printable(s.Name), display.Printable(s.Fault), remedy)
	case verb == admin.AddCache && s.State == topology.Down && !p.Changing && p.Format > 0:
		return fmt.Errorf("%s is down, and the others serve its share. It joins when it is back, or run "+
			"`ringside cache remove %[1]s`", display.Printable(s.Name))
	}
	return nil
}

// lostSince returns an error that names the plain keys lost after the given epoch, or nil if none were. Whole
// databases that an operator gave up do not count.
func lostSince(p *admin.Progress, epoch uint64) error {
	var sources []string
	for _, l := range p.Lost {
		if l.Epoch <= epoch || l.GivenUp() {
			continue
		}
		if l.Keys > 0 {
			return fmt.Errorf("%d plain keys from %s are lost: their new owner went down right after it had got them",
				l.Keys, display.Printable(l.From))
		}
		sources = each.AppendNew(sources, l.From)
	}
	names := display.Printable(strings.Join(sources, ", "))
	switch len(sources) {
	case 0:
		return nil
	case 1:
		return fmt.Errorf("%s went down before all its plain keys were carried over: those are lost", names)
	}
	return fmt.Errorf("%s went down before all their plain keys were carried over: those are lost", names)
}
