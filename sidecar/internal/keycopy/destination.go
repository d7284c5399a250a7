package keycopy

import (
	"context"
	"strconv"
	"time"

	"github.com/redis/go-redis/v9"
)

// maxCommands limits how long a piece of many small commands occupies the destination.
const maxCommands = 4 * maxCount

// A destination gathers commands into pieces and writes each piece to the staged key as one transaction. Its first
// error sticks: later commands are dropped, and flush returns that error.
type destination struct {
	client  *redis.Client
	key     string
	options Options

	queue   [][]string
	queued  int  // bytes in queue
	created bool // a piece has been written
	// volatile says that all fields so far have a TTL, so that their expiry alone can remove the staged key.
	volatile bool
	err      error
}

// add queues one command, after writing the queue if the command does not fit into the same piece.
func (d *destination) add(ctx context.Context, command ...string) {
	size := sizeOf(command)
	if len(d.queue) > 0 && (d.queued+size > d.options.PieceBytes || len(d.queue) >= maxCommands) {
		_ = d.flush(ctx) // the error sticks
	}
	if d.err == nil {
		d.queue = append(d.queue, command)
		d.queued += size
	}
}

// addAll queues `name key words...`, split into commands that fit a piece. An element is width words.
func (d *destination) addAll(ctx context.Context, name string, words []string, width int) {
	for len(words) > 0 {
		n, size := width, sizeOf(words[:width])
		for ; n < len(words); n += width {
			if size += sizeOf(words[n : n+width]); size > d.options.PieceBytes {
				break
			}
		}
		d.add(ctx, append([]string{name, d.key}, words[:n]...)...)
		words = words[n:]
	}
}

// flush writes the queue. With an empty queue it still checks the staged key and renews the lease.
func (d *destination) flush(ctx context.Context) error {
	if d.err != nil || len(d.queue) == 0 && !d.created {
		return d.err
	}
	if d.err = d.write(ctx); d.err != nil {
		return d.err
	}
	clear(d.queue)
	d.queue, d.queued, d.created = d.queue[:0], 0, true
	if d.options.OnPiece != nil {
		d.options.OnPiece()
	}
	return nil
}

func (d *destination) write(ctx context.Context) error {
	tx := d.client.TxPipeline()
	var exists *redis.IntCmd
	if d.created {
		exists = tx.Exists(ctx, d.key)
	} else {
		tx.Unlink(ctx, d.key)
	}
	for _, command := range d.queue {
		args := make([]any, len(command))
		for i, word := range command {
			args[i] = word
		}
		tx.Do(ctx, args...)
	}
	renewed := tx.PExpire(ctx, d.key, max(d.options.Lease, time.Millisecond))
	cmds, err := tx.Exec(ctx)

	switch {
	case err != nil && !refusedWith(err, "NOGROUP", "no such key", "The XGROUP subcommand requires the key"):
		// Those three are how stream commands report the loss of the staged key.
		return cause(cmds, err)
	case err == nil && renewed.Val() && (exists == nil || exists.Val() == 1):
		return nil
	case d.volatile:
		return ErrChanged
	}
	return &Error{Destination: true, Err: ErrLost}
}

// An unsupportedError says that the destination lacks a feature that the value uses.
type unsupportedError struct{ feature string }

func (e *unsupportedError) Error() string { return "the destination cannot keep " + e.feature }

// cause explains a failed transaction by the command that caused it: err may be only EXECABORT.
func cause(cmds []redis.Cmder, err error) error {
	for _, cmd := range cmds {
		switch refusal := cmd.Err(); {
		case refusal == nil || refusedWith(refusal, "EXECABORT"):
		case cmd.Name() == "hpexpireat" && refusedWith(refusal, "unknown command", "invalid expire time"):
			return &unsupportedError{"the TTLs of its fields"}
		case cmd.Name() == "xnack" && refusedWith(refusal, "unknown command"):
			return &unsupportedError{"pending entries without an owner"}
		default:
			return &Error{Destination: true, Err: refusal}
		}
	}
	return &Error{Destination: true, Err: err}
}

func decimal(n int64) string { return strconv.FormatInt(n, 10) }
