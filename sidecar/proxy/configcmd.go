package proxy

import (
	"bytes"
	"context"
	"errors"
	"maps"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"ringside/internal/each"
	"ringside/resp"
	"ringside/sidecar/internal/fleetinfo"
	"ringside/sidecar/topology"
)

// ownSettings returns the settings that concern a client's connection, and so the sidecar.
func (s *surveyor) ownSettings() map[string]string {
	w := s.worker
	server, live := w.server, w.server.live()
	settings := map[string]string{
		"port":                      strconv.Itoa(server.port()),
		"timeout":                   strconv.Itoa(int(live.ClientIdle / time.Second)),
		"maxclients":                strconv.Itoa(server.maxClients()),
		"proto-max-bulk-len":        strconv.Itoa(live.Limits.MaxBulk),
		trackingKeysSetting:         strconv.Itoa(w.tracker.maxKeys),
		"cluster-enabled":           "no",
		"latency-monitor-threshold": strconv.FormatInt(live.SlowFrom.Milliseconds(), 10),
		"slowlog-log-slower-than":   strconv.FormatInt(live.SlowFrom.Microseconds(), 10),
		"slowlog-max-len":           strconv.Itoa(slowlogLength * len(server.workers)),
	}
	switch t := w.routes.topology; {
	case t == nil:
	case t.Format() == topology.Format1:
		settings["databases"] = "1"
	default:
		settings["databases"] = strconv.Itoa(topology.Databases)
	}
	return settings
}

// matchSettings returns the names that any of the patterns selects, each with the spelling that the reply has: Redis
// repeats a name as the client wrote it.
func matchSettings(names []string, patterns [][]byte) map[string]string {
	found := map[string]string{}
	for _, arg := range patterns {
		pattern := strings.ToLower(string(arg))
		for _, name := range names {
			if _, has := found[name]; has {
				continue
			}
			if name == pattern {
				found[name] = string(arg)
			} else if matched, _ := path.Match(pattern, name); matched { // a broken pattern selects nothing
				found[name] = name
			}
		}
	}
	return found
}

// configGet is CONFIG GET pattern [pattern...].
func (s *surveyor) configGet(cl *client, c *command, cmd resp.Command) bool {
	own := s.ownSettings()
	var ownFound []fleetinfo.Field
	for name, spelling := range matchSettings(slices.Collect(maps.Keys(own)), cmd.Args[2:]) {
		ownFound = append(ownFound, fleetinfo.Field{Name: spelling, Value: own[name]})
	}
	wanted := matchSettings(fleetinfo.SettingNames(), cmd.Args[2:])
	proto, db := cl.proto, cl.db
	if len(wanted) == 0 {
		reply := func(_ *client, _ resp.Command, dst []byte) []byte { return appendSettings(dst, proto, ownFound) }
		return answer(reply)(s.worker, cl, c, cmd)
	}
	return s.ask(cl, c, question{needs: needInfo | needSettings, answer: func(dst []byte, r *report) []byte {
		found := ownFound
		for _, f := range fleetinfo.Settings(each.Map(r.holders(db), r.settings)) {
			if spelling, ok := wanted[f.Name]; ok {
				found = append(found, fleetinfo.Field{Name: spelling, Value: f.Value})
			}
		}
		return appendSettings(dst, proto, found)
	}})
}

// appendSettings sorts the settings by name, and appends them as a map.
func appendSettings(dst []byte, proto int, settings []fleetinfo.Field) []byte {
	slices.SortFunc(settings, func(a, b fleetinfo.Field) int { return strings.Compare(a.Name, b.Name) })
	dst = resp.AppendMap(dst, proto, len(settings))
	for _, s := range settings {
		dst = resp.AppendBulk(resp.AppendBulk(dst, s.Name), s.Value)
	}
	return dst
}

// configResetStat is CONFIG RESETSTAT. The cache servers' counts stay, since other sidecars' clients read them too.
func (s *surveyor) configResetStat(cl *client, c *command, _ resp.Command) bool {
	return s.ask(cl, c, question{answer: func(dst []byte, r *report) []byte {
		collect(r.server, func(w *worker) struct{} { return w.stats.meter.reset() })
		r.gathered = nil
		return resp.AppendSimple(dst, "OK")
	}})
}

const (
	eventsSetting = "notify-keyspace-events"
	// setFailed and eventsFailed begin Redis's errors about a setting.
	setFailed    = "ERR CONFIG SET failed"
	eventsFailed = setFailed + " (possibly related to argument '" + eventsSetting + "') - "
	// setEventsTimeout bounds setting the servers and recording the value.
	setEventsTimeout = 20 * time.Second
)

// configSet is CONFIG SET name value [name value...]. It takes the bound of this sidecar's tracking table, and
// notify-keyspace-events, which libraries set for themselves. The servers judge that value: each version has more
// flags.
func (s *surveyor) configSet(cl *client, c *command, cmd resp.Command) bool {
	w := s.worker
	if len(cmd.Args) == 4 && bytes.EqualFold(cmd.Args[2], []byte(trackingKeysSetting)) {
		return w.tracker.setTrackingKeys(cl, c, cmd.Args[3])
	}
	if err := checkConfigSet(c, cmd.Args); err != nil {
		cl.refuse(w, err)
		return true
	}
	if cl.owed > 0 {
		return false
	}
	set := w.server.deps.SetKeyspaceEvents
	if set == nil {
		return onReachable(ofSurveyor((*surveyor).setOnServers))(w, cl, c, cmd)
	}
	r, value := w.newRequest(cl, c.index, kindAway), string(cmd.Args[3])
	w.away(r, func() func() {
		ctx, cancel := context.WithTimeout(w.server.ctx, setEventsTimeout)
		defer cancel()
		reply := resp.AppendSimple(nil, "OK")
		if err := set(ctx, value); err != nil {
			reply = resp.AppendError(nil, eventsError(err))
		}
		return func() {
			w.turn()
			w.finishHeld(r, reply)
		}
	})
	if cl.owed > 0 { // away has not refused it
		cl.hold() // the client's later commands are to cause the events
	}
	return true
}

func checkConfigSet(c *command, args [][]byte) error {
	if len(args)%2 != 0 {
		return errSyntax
	}
	for i := 2; i < len(args); i += 2 {
		if !bytes.EqualFold(args[i], []byte(eventsSetting)) {
			return notOffered(c)
		}
	}
	if len(args) > 4 {
		return resp.Refusal(eventsFailed + "duplicate parameter")
	}
	return nil
}

// eventsError returns a server's own words about a bad value, and else the whole cause behind Redis's opening words: a
// bare NOPERM would be taken for the client's own lack of rights.
func eventsError(err error) string {
	for cause := err; cause != nil; cause = errors.Unwrap(cause) {
		if strings.HasPrefix(cause.Error(), setFailed) {
			return cause.Error()
		}
	}
	return eventsFailed + err.Error()
}

// setOnServers is CONFIG SET in a Server that has nowhere to record the value.
func (s *surveyor) setOnServers(cl *client, c *command, cmd resp.Command) bool {
	w := s.worker
	servers, err := w.reachable(cl)
	if err != nil {
		cl.refuse(w, err)
		return true
	}
	w.everywhere(cl, c, servers, cmd.Args, func(w *worker, r *request, frames [][]byte) {
		if frame := firstError(frames); resp.IsError(frame) {
			w.finish(r, resp.AppendError(nil, eventsError(errors.New(string(resp.ErrorText(frame))))))
			return
		}
		w.finish(r, frames[0])
	})
	return true
}
