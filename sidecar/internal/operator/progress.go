package operator

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"ringside/sidecar/admin"
	"ringside/sidecar/internal/reconcile"
	"ringside/sidecar/topology"
)

// Progress returns the state of the change under way and the problems that this sidecar sees, for /changes.
func (r *Reporter) Progress() admin.Progress {
	t := r.Topology.Current()
	if t == nil {
		return admin.Progress{}
	}
	p := r.progress(t)
	for _, problem := range r.ownFindings(t, p).Problems {
		p.Problems = append(p.Problems, problem.String())
	}
	return p
}

// progress is Progress without the problems.
func (r *Reporter) progress(t *topology.Topology) admin.Progress {
	p := admin.Progress{Epoch: t.Epoch, Changing: t.Changing(), Handovers: r.Forecast.handovers(t)}
	p.Cluster, p.Format, p.Cancelling, p.Adoption = t.ID(), t.Format(), t.Cancelling(), r.Adopter.progress()
	for i, st := range reconcile.ShardStatuses(r.Fleet, t) {
		sp := admin.ShardProgress{Name: t.Shards[i].Name, Epoch: st.View.Epoch, Done: st.Settled(t)}
		if st.DownFor > 0 {
			sp.Down = max(1, int64(st.DownFor.Seconds()))
		}
		if st.View.Epoch > 0 {
			sp.Phase = st.View.Phase.String()
		}
		p.Shards = append(p.Shards, sp)
	}
	statuses, tally := r.Health.Statuses(), r.Agreement.Tally(time.Now())
	for i := range t.Caches {
		c := &t.Caches[i]
		status := statuses[c.Name]
		if reconcile.Aliased(t, c, status.RunID) {
			status.HealthyFor = 0
			status.Fault = fmt.Sprintf("the server at %s is %s, which is in the ring already",
				c.Addr, t.Twin(c.Name, status.RunID))
		}
		mode, why := t.ModeOf(c)
		if mode != topology.Keep && status.Keeps(t, c) {
			mode, why = topology.Keep, status.Kept
		}
		p.Servers = append(p.Servers, admin.ServerProgress{
			Weight: c.Weight, PlainKeys: mode, Because: string(why), Lacks: status.Lacks,
			Refused: status.Rejection != "" || status.Objected, Strays: c.Strays.Count, StrayNames: c.Strays.Names,
			Name: c.Name, State: c.State, Well: status.HealthyFor > 0, Fault: status.Fault,
			Pending: status.HealthyFor > 0 && t.InUse(c) && status.RunID != c.RunID,
			Votes:   slices.Clone(tally.Against[c.Name]), Needed: tally.Needed(),
		})
	}
	p.Lost, p.Databases = r.Losses.list(), admin.WholeDatabases(t)
	p.Summary = summary(p, t.FormerEpoch())
	if part := poolSummary(t); part != "" {
		p.Summary = part + ": " + p.Summary
	}
	return p
}

// summary describes in one line what is under way and what is wrong. former is the epoch before the change under way.
func summary(p admin.Progress, former uint64) string {
	var parts []string
	for _, s := range p.Servers {
		switch {
		case s.Refused:
			parts = append(parts, fmt.Sprintf("%s is not used (%s)", s.Name, s.Fault))
		case len(s.Votes) > 0:
			parts = append(parts, fmt.Sprintf("%s fails (votes: %d, needed: %d)", s.Name, len(s.Votes), s.Needed))
		case s.State == topology.Joining && s.Well && p.Changing:
			parts = append(parts, s.Name+" joins when the change before is done")
		case s.State == topology.Joining && s.Well:
			parts = append(parts, s.Name+" is being made ready")
		case s.State == topology.Joining && s.Fault == "":
			parts = append(parts, s.Name+" joins")
		case s.State == topology.Joining:
			parts = append(parts, fmt.Sprintf("%s waits to be reached (%s)", s.Name, s.Fault))
		}
	}
	for _, d := range p.Databases {
		if d.State == admin.DatabaseMoving {
			parts = append(parts, d.String())
		}
	}
	for _, h := range p.Handovers {
		parts = append(parts, "keys from "+h.From+": "+handoverSummary(h))
	}
	if p.Cancelling {
		parts = append(parts, "the change is being taken back")
	}
	if a := p.Adoption; a != nil && !a.Done {
		parts = append(parts, fmt.Sprintf("adopting: %d keys looked at, %d carried, %d deleted", a.Seen, a.Carried, a.Deleted))
	}
	for _, lost := range p.Lost {
		switch {
		case !p.Changing || lost.Epoch <= former:
		case lost.GivenUp():
			parts = append(parts, "the whole databases of "+lost.From+" were given up")
		case lost.Keys == 0:
			parts = append(parts, lost.From+" went down before all its plain keys were carried over: those are lost")
		}
	}
	if p.Changing && len(p.Shards) > 0 {
		parts = append(parts, rowsSummary(p.Shards))
	}
	if p.Changing && len(parts) == 0 {
		parts = append(parts, "the last change is being finished")
	}
	return strings.Join(parts, "; ")
}

// handoverSummary describes how far a hand-over has come, as in "copying, 200 of about 900, 7s left".
func handoverSummary(h admin.HandoverProgress) string {
	text := h.Activity()
	switch {
	case h.Stopped:
		return "stopped (" + h.Fault + ")"
	case h.Fault != "":
		return "stuck (" + h.Fault + ")"
	case h.Step == topology.Handed.String():
		text = fmt.Sprintf("%d moved", h.Carried)
		if h.Total > h.Carried { // format 1 moves the keys after the switch
			text += fmt.Sprintf(" of about %d", h.Total)
		}
	case h.Step != topology.Open.String():
		return text
	case h.Total > 0:
		text += fmt.Sprintf(", %d of about %d", h.Carried, h.Total)
	case h.Carried > 0:
		text += fmt.Sprintf(", %d so far", h.Carried)
	}
	if h.ETA > 0 {
		text += fmt.Sprintf(", %v left", time.Duration(math.Ceil(h.ETA))*time.Second)
	}
	return text
}

// rowsSummary describes how many shards are done, and which down shards the change still waits for.
func rowsSummary(shards []admin.ShardProgress) string {
	done := 0
	var down []string
	for _, s := range shards {
		switch {
		case s.Done:
			done++
		case s.Down > 0 && time.Duration(s.Down)*time.Second < reconcile.ShardDownTimeout:
			down = append(down, s.Name)
		}
	}
	text := fmt.Sprintf("rows: %d of %d shards done", done, len(shards))
	switch n := len(down); {
	case n == 1:
		text += fmt.Sprintf(", waiting for %s, which is down; at most %v", down[0], reconcile.ShardDownTimeout)
	case n > 1:
		text += fmt.Sprintf(", waiting for %d that are down, such as %s; at most %v", n, down[0], reconcile.ShardDownTimeout)
	}
	return text
}
