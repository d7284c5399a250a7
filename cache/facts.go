package cache

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/redis/go-redis/v9"

	"ringside/internal/each"
	"ringside/internal/redisinfo"
)

// markerName is topology.MarkerName, which this package may not import. It reads the text and does not look into it.
const markerName = Prefix + "ring"

// Facts are what a cache server says of its data.
type Facts struct {
	RunID string
	// Version is redis_version, which Valkey has too.
	Version string
	// ReplID is master_replid. It changes with every resync and promotion, which the run_id does not.
	ReplID  string
	Replica bool
	// Replicated: it is a replica, or has or had some. Then an older state of its data can come back to it.
	Replicated bool
	AOF        bool
	// Evicts is the maxmemory-policy of a server that has a limit and may evict any key; else empty.
	Evicts string
	Usage  Usage
	Marker string // the text of rs:ring; empty: there is none
	Fitness
}

// Fitness is what came of trying a server's commands and rights. Each text names what is missing; empty: nothing.
type Fitness struct {
	// Unfit: ringside cannot use the server at all.
	Unfit string
	// NoRows: it serves plain keys, and no copies of rows.
	NoRows string
	// NoHandover: it cannot give plain keys to other servers.
	NoHandover string
	// NoTracking: it can give away only as many as can be copied while commands wait.
	NoTracking string
}

// Lacks says all that is missing in one line.
func (f Fitness) Lacks() string {
	parts := each.Filter([]string{f.Unfit, f.NoRows, f.NoHandover, f.NoTracking}, func(s string) bool { return s != "" })
	return strings.Join(parts, "; ")
}

// Conn is a client or one of its connections.
type Conn interface {
	redis.Cmdable
	Process(ctx context.Context, cmd redis.Cmder) error
}

// Examine asks a server for all its Facts. It changes nothing.
func Examine(ctx context.Context, c Conn) (Facts, error) {
	info, err := c.Info(ctx, "server").Result()
	if err != nil {
		return Facts{}, fmt.Errorf("INFO server: %w", err)
	}
	f := Facts{RunID: InfoField(info, "run_id"), Version: InfoField(info, "redis_version")}
	if f.RunID == "" {
		return Facts{}, errors.New("INFO server: no run_id in the answer")
	}
	if f.Unfit = unfitMode(info); f.Unfit != "" {
		return f, nil // what it answers to the rest says no more
	}
	if f.Fitness, err = tryCommands(ctx, c); err != nil {
		return Facts{}, afterAnswer(err) // CLIENT PAUSE WRITE holds EVAL back
	}
	if f.NoRows = tooOld(info); f.Unfit != "" {
		return f, nil
	}
	return f, f.refresh(ctx, c, getMarker(ctx), true)
}

// refresh asks for the facts that change while a process lives. The commands in last go with the questions.
func (f *Facts) refresh(ctx context.Context, c Conn, marker markerRead, persistence bool, last ...redis.Cmder) error {
	pipe := c.Pipeline()
	replication := pipe.Info(ctx, "replication")
	_ = pipe.Process(ctx, marker.command()) // it only queues it
	var all *redis.StringCmd
	if persistence {
		all = pipe.Info(ctx, usageSections(f.Version)...)
	}
	_ = pipe.BatchProcess(ctx, last...) // it only queues them
	// The error may be the marker's. A handshake that the server has refused leaves the commands without any.
	if _, err := pipe.Exec(ctx); err != nil && (!isReply(err) || replication.Val() == "") {
		if len(last) > 0 && replication.Val() != "" {
			return afterAnswer(err)
		}
		return err
	}
	info, err := replication.Result()
	if err != nil {
		return fmt.Errorf("INFO replication: %w", err)
	}
	f.readReplication(info)
	if all != nil && all.Err() == nil { // a process that has just replaced a newer one may refuse the sections
		f.readUsage(all.Val())
	}
	if f.Marker, _, err = marker.result(); !f.Replica {
		return err
	}
	return nil
}

// readReplication reads INFO replication, which is among the usageSections.
func (f *Facts) readReplication(info string) {
	f.ReplID, f.Replica = InfoField(info, "master_replid"), InfoField(info, "role") != "master"
	f.Replicated = f.Replica || InfoNumber(info, "connected_slaves") > 0 || InfoNumber(info, "repl_backlog_active") > 0
}

// readUsage reads the usageSections of INFO.
func (f *Facts) readUsage(info string) {
	f.AOF = InfoNumber(info, "aof_enabled") > 0
	if f.Evicts, f.Usage = "", usageOf(info); f.Usage.EvictsAny() {
		f.Evicts = f.Usage.Policy
	}
}

// modeOf reads INFO server. Valkey calls the field server_mode.
func modeOf(info string) string {
	return cmp.Or(InfoField(info, "redis_mode"), InfoField(info, "server_mode"))
}

func unfitMode(info string) string {
	if mode := modeOf(info); mode != "" && mode != "standalone" {
		return "it runs in " + mode + " mode, and only a standalone server can be a cache server"
	}
	return ""
}

func tooOld(info string) string {
	version := InfoField(info, "redis_version")
	if major, known := majorVersion(version); known && major < 7 {
		return "it is Redis " + version + ", and ringside needs 7.0 or later"
	}
	return ""
}

func majorVersion(version string) (major int, known bool) {
	first, _, _ := strings.Cut(version, ".")
	major, err := strconv.Atoi(first)
	return major, err == nil
}

// trial is a command that changes nothing and succeeds wherever it is there and allowed.
type trial struct {
	name string
	args []string
	need need
}

// need is what a command is needed for.
type need uint8

const (
	forAll need = iota
	forHandover
	forTracking
)

// noClient is the id of no connection.
const noClient = "9000000000000000000"

// trials are the commands that ringside cannot do without. It works around FLUSHDB, DUMP, RESTORE, MEMORY USAGE and
// CLIENT UNBLOCK. activityOf takes them out of a server's statistics, so it has to change with this list.
func trials() []trial {
	return []trial{
		{name: "CLIENT SETNAME", args: []string{"ringside-trial"}},
		{name: "CLIENT ID"},
		{name: "EVAL", args: []string{"return 1", "0"}},
		{name: "GET", args: []string{noKey}},
		{name: "TYPE", args: []string{noKey}},
		{name: "PTTL", args: []string{noKey}},
		{name: "TIME"},
		{name: "DBSIZE"},
		{name: "SCAN", args: []string{"0", "COUNT", "1"}},
		{name: "CLIENT LIST", args: []string{"TYPE", "master"}, need: forHandover},
		{name: "CLIENT KILL", args: []string{"ID", noClient}, need: forHandover},
		{name: "CLIENT TRACKING", args: []string{"OFF"}, need: forTracking},
	}
}

func tryCommands(ctx context.Context, c Conn) (Fitness, error) {
	all, pipe := trials(), c.Pipeline()
	cmds := make([]*redis.Cmd, len(all))
	for i, t := range all {
		var args []any // as go-redis takes them
		for _, word := range append(strings.Fields(t.name), t.args...) {
			args = append(args, word)
		}
		cmds[i] = pipe.Do(ctx, args...)
	}
	if _, err := pipe.Exec(ctx); err != nil && !isReply(err) {
		return Fitness{}, err
	}
	missing := map[need][]string{}
	for i, t := range all {
		switch err := cmds[i].Err(); {
		case IsMissing(err):
			missing[t.need] = append(missing[t.need], t.name)
		case redis.HasErrorPrefix(err, "BUSY"), redis.HasErrorPrefix(err, "LOADING"):
			return Fitness{}, err
		}
	}
	var f Fitness
	const cure = " (allow it in the ACL, or do not rename it)"
	if names := missing[forAll]; len(names) > 0 {
		f.Unfit = "it refuses " + strings.Join(names, ", ") + ", which ringside cannot do without" + cure
	}
	if names := missing[forHandover]; len(names) > 0 {
		f.NoHandover = "it refuses " + strings.Join(names, ", ") + ", which changes of the ring need" + cure
	}
	if len(missing[forTracking]) > 0 {
		f.NoTracking = "it refuses CLIENT TRACKING, which a change of the ring needs to move many keys" + cure
	}
	return f, nil
}

// IsMissing reports whether a server refused a command because it does not have it, or the user may not use it.
func IsMissing(err error) bool {
	if !isReply(err) {
		return false
	}
	text := strings.ToLower(err.Error())
	// Inside a script the words are others, and differ between versions.
	return slices.ContainsFunc([]string{"noperm", "unknown command", "unknown subcommand", "unknown redis command", "can't run this command", "no permissions"},
		func(words string) bool { return strings.Contains(text, words) })
}

// InfoField reads a field from the answer to INFO; empty if there is none.
func InfoField(info, name string) string { return redisinfo.Field(info, name) }

// InfoNumber reads a number from the answer to INFO; 0 if there is none.
func InfoNumber(info, name string) int64 { return redisinfo.Number(info, name) }
