package proxy

import (
	"bytes"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"ringside/resp"
)

// trackingCommands is the part of commandTable for client-side caching.
func trackingCommands() map[string]command {
	return map[string]command{
		"client|tracking":     {run: ofTracker((*tracker).clientTracking)},
		"client|caching":      {run: answer(clientCaching)},
		"client|trackinginfo": local(clientTrackingInfo),
		"client|getredir":     local(clientGetRedir),
	}
}

// trackingOptions are the arguments of CLIENT TRACKING ON.
type trackingOptions struct {
	bcast, optIn, optOut, noLoop bool
	prefixes                     []string
	redirect                     int64 // the client that gets the invalidations; 0: this one
}

// maxPrefixes is how many prefixes one client may have.
const maxPrefixes = 1024

const (
	errNoRedirect   = resp.Refusal("ERR The client ID you want redirect to does not exist")
	errTwoRedirects = resp.Refusal("ERR A client can only redirect to a single other client")
	errPrefixAlone  = resp.Refusal("ERR PREFIX option requires BCAST mode to be enabled")
	errOptWithBcast = resp.Refusal("ERR OPTIN and OPTOUT are not compatible with BCAST")
	errOptInAndOut  = resp.Refusal("ERR You can't specify both OPTIN mode and OPTOUT mode")
	errSwitchBcast  = "ERR You can't switch BCAST mode on/off" + beforeDisabling
	errSwitchOpt    = "ERR You can't switch OPTIN/OPTOUT mode" + beforeDisabling
	beforeDisabling = resp.Refusal(" before disabling tracking for this client, " +
		"and then re-enabling it with a different mode.")
)

// parseTracking reads the arguments of CLIENT TRACKING. It returns the redirect even with an error, because Redis
// reports a missing target first.
func parseTracking(args [][]byte) (on bool, o trackingOptions, err error) {
	for rest := args[1:]; len(rest) > 0; rest = rest[1:] {
		switch option := string(bytes.ToLower(rest[0])); {
		case option == "bcast":
			o.bcast = true
		case option == "optin":
			o.optIn = true
		case option == "optout":
			o.optOut = true
		case option == "noloop":
			o.noLoop = true
		case option == "prefix" && len(rest) > 1:
			rest = rest[1:]
			o.prefixes = append(o.prefixes, string(rest[0]))
		case option == "redirect" && len(rest) > 1:
			rest = rest[1:]
			id, err := strconv.ParseInt(string(rest[0]), 10, 64)
			switch {
			case o.redirect != 0:
				return false, o, errTwoRedirects
			case err != nil || strconv.FormatInt(id, 10) != string(rest[0]):
				return false, o, errNotNumber
			case id <= 0:
				return false, o, errNoRedirect
			}
			o.redirect = id
		default:
			return false, o, errSyntax
		}
	}
	on = bytes.EqualFold(args[0], []byte("on"))
	if !on && !bytes.EqualFold(args[0], []byte("off")) {
		return false, o, errSyntax
	}
	return on, o, nil
}

// mergeOptions returns the options of a client after CLIENT TRACKING ON. was is nil if its tracking is off.
func mergeOptions(was *trackingOptions, o trackingOptions) (trackingOptions, error) {
	var had []string
	if was != nil {
		had = was.prefixes
	}
	switch {
	case !o.bcast && len(o.prefixes) > 0:
		return o, errPrefixAlone
	case was != nil && was.bcast != o.bcast:
		return o, errSwitchBcast
	case o.bcast && (o.optIn || o.optOut):
		return o, errOptWithBcast
	case o.optIn && o.optOut:
		return o, errOptInAndOut
	case was != nil && (o.optIn && was.optOut || o.optOut && was.optIn):
		return o, errSwitchOpt
	case len(had)+len(o.prefixes) > maxPrefixes:
		return o, resp.Refusal(fmt.Sprintf("ERR too many prefixes: one client may have %d", maxPrefixes))
	}
	for i, p := range o.prefixes {
		if err := checkOverlap(p, had, "an existing"); err != nil {
			return o, err
		}
		if err := checkOverlap(p, o.prefixes[i+1:], "another provided"); err != nil {
			return o, err
		}
	}
	if o.bcast && len(o.prefixes) == 0 {
		o.prefixes = []string{""}
	}
	o.prefixes = slices.Compact(slices.Sorted(slices.Values(slices.Concat(had, o.prefixes))))
	return o, nil
}

func checkOverlap(prefix string, others []string, which string) error {
	for _, other := range others {
		if overlap(prefix, other) {
			return resp.Refusal(fmt.Sprintf("ERR Prefix '%s' overlaps with %s prefix '%s'. "+
				"Prefixes for a single client must not overlap.", prefix, which, other))
		}
	}
	return nil
}

// overlap reports whether a key can have both prefixes.
func overlap(a, b string) bool { return strings.HasPrefix(a, b) || strings.HasPrefix(b, a) }

// clientTracking is CLIENT TRACKING. It waits until nothing is owed, and all that follows waits for it: each read is
// tracked by one set of options.
func (k *tracker) clientTracking(cl *client, c *command, cmd resp.Command) bool {
	w := k.worker
	if cl.owed > 0 {
		return false
	}
	on, o, err := parseTracking(cmd.Args[2:])
	r := w.newRequest(cl, c.index, kindAway)
	cl.hold()
	done := func(err error) {
		if err != nil {
			w.fail(r, err)
		} else {
			w.finish(r, resp.AppendSimple(nil, "OK"))
		}
		cl.release()
	}
	apply := func(target *worker) {
		switch {
		case o.redirect != 0 && target == nil:
			done(errNoRedirect)
		case err != nil || r.client == nil:
			done(err)
		case on:
			k.turnOn(cl, o, target, done)
		default:
			k.turnOff(cl)
			done(nil)
		}
	}
	if o.redirect == 0 {
		apply(nil)
	} else {
		w.roster.find(o.redirect, 0, apply)
	}
	return true
}

// later has the worker's loop run do, unless the loop has ended, and with it every client. Any goroutine.
func (w *worker) later(do func()) {
	w.loop.Submit(func() {
		w.turn()
		do()
	})
}

// trackingKeysSetting is the setting of CONFIG that bounds the number of tracked keys; 0: only their memory does.
const trackingKeysSetting = "tracking-table-max-keys"

// setTrackingKeys is CONFIG SET of trackingKeysSetting, for this sidecar until it stops.
func (k *tracker) setTrackingKeys(cl *client, c *command, value []byte) bool {
	w := k.worker
	const failed = "ERR CONFIG SET failed (possibly related to argument '" + trackingKeysSetting + "') - "
	switch n, err := strconv.Atoi(string(value)); {
	case err != nil:
		cl.refuse(w, resp.Refusal(failed+"argument couldn't be parsed into an integer"))
	case n < 0:
		cl.refuse(w, resp.Refusal(failed+"argument must be between 0 and 9223372036854775807 inclusive"))
	default:
		k.maxKeys = n // for a CONFIG GET in the same pipeline
		w.onAllLoops(cl, c, func(w *worker) {
			w.tracker.maxKeys = n
			w.tracker.trim()
		})
	}
	return true
}

// clientCaching is CLIENT CACHING YES|NO.
func clientCaching(cl *client, cmd resp.Command, dst []byte) []byte {
	t := cl.tracking()
	yes, no := bytes.EqualFold(cmd.Args[2], []byte("yes")), bytes.EqualFold(cmd.Args[2], []byte("no"))
	switch {
	case t == nil:
		return resp.AppendError(dst,
			"ERR CLIENT CACHING can be called only when the client is in tracking mode with OPTIN or OPTOUT mode enabled")
	case yes && !t.optIn:
		return resp.AppendError(dst, "ERR CLIENT CACHING YES is only valid when tracking is enabled in OPTIN mode.")
	case no && !t.optOut:
		return resp.AppendError(dst, "ERR CLIENT CACHING NO is only valid when tracking is enabled in OPTOUT mode.")
	case !yes && !no:
		return resp.AppendError(dst, string(errSyntax))
	}
	t.caching = true
	return resp.AppendSimple(dst, "OK")
}

// redirectID is what Redis shows as a client's redirect: -1 without tracking, 0 without a redirect.
func (cl *client) redirectID() int64 {
	if t := cl.tracking(); t != nil {
		return t.redirect
	}
	return -1
}

func clientGetRedir(cl *client, _ resp.Command, dst []byte) []byte {
	return resp.AppendInt(dst, cl.redirectID())
}

func clientTrackingInfo(cl *client, _ resp.Command, dst []byte) []byte {
	flags, prefixes := []string{"off"}, []string(nil)
	if t := cl.tracking(); t != nil {
		flags, prefixes = t.flagWords(), t.prefixes
	}
	dst = resp.AppendMap(dst, cl.proto, 3)
	dst = appendBulks(resp.AppendSet(resp.AppendBulk(dst, "flags"), cl.proto, len(flags)), flags)
	dst = resp.AppendInt(resp.AppendBulk(dst, "redirect"), cl.redirectID())
	return appendBulks(resp.AppendArray(resp.AppendBulk(dst, "prefixes"), len(prefixes)), prefixes)
}

func appendBulks(dst []byte, texts []string) []byte {
	for _, text := range texts {
		dst = resp.AppendBulk(dst, text)
	}
	return dst
}

// flagWords are the flags of CLIENT TRACKINGINFO, in Redis's order.
func (t *tracking) flagWords() []string {
	words := []string{"on"}
	add := func(word string, set bool) {
		if set {
			words = append(words, word)
		}
	}
	add("bcast", t.bcast)
	add("optin", t.optIn)
	add("caching-yes", t.optIn && t.caching)
	add("optout", t.optOut)
	add("caching-no", t.optOut && t.caching)
	add("noloop", t.noLoop)
	add("broken_redirect", t.broken)
	return words
}

// flagLetters are the flags of CLIENT LIST that are about tracking. t may be nil.
func (t *tracking) flagLetters() string {
	if t == nil {
		return ""
	}
	letters := "t"
	if t.broken {
		letters += "R"
	}
	if t.bcast {
		letters += "B"
	}
	return letters
}
