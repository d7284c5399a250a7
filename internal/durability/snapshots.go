package durability

import (
	"context"
	"errors"
	"fmt"

	"github.com/redis/go-redis/v9"
)

// Snapshots is what a server says of its RDB snapshots. A topology stores the text as the reason to keep the server's
// plain keys. Every build of cluster format 2 or later takes any such text to mean keep.
type Snapshots string

// The answers.
const (
	NoSnapshots      Snapshots = ""
	SavesSnapshots   Snapshots = "saves snapshots"
	MaySaveSnapshots Snapshots = "does not say whether it saves snapshots"
)

// SnapshotsOf reads a server's setting `save`. A refusal is an answer, since managed servers withhold CONFIG. An error
// says that the server could not be asked; it comes with MaySaveSnapshots.
func SnapshotsOf(ctx context.Context, server redis.Cmdable) (Snapshots, error) {
	settings, err := server.ConfigGet(ctx, "save").Result()
	if err != nil && !isRefusal(err) {
		return MaySaveSnapshots, fmt.Errorf("CONFIG GET save: %w", err)
	}
	switch schedule, told := settings["save"]; {
	case !told:
		return MaySaveSnapshots, nil
	case schedule != "":
		return SavesSnapshots, nil
	}
	return NoSnapshots, nil
}

// isRefusal reports whether err is an error reply that the server would repeat.
func isRefusal(err error) bool {
	_, replied := errors.AsType[redis.Error](err)
	return replied && !redis.HasErrorPrefix(err, "BUSY") && !redis.HasErrorPrefix(err, "LOADING")
}
