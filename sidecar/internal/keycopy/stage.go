package keycopy

import (
	"context"
	"errors"
	"time"

	"github.com/redis/go-redis/v9"
)

// Options tune one copy. The zero value is the defaults.
type Options struct {
	PieceBytes int           // aim for each piece; 0: 1 MiB
	Lease      time.Duration // TTL of the staged key, renewed with each piece; 0: 1 min
	OnPiece    func()        // optional; Stage calls it on the caller's goroutine after writing each piece
}

// Result describes a finished copy.
type Result struct {
	Found bool  // false: the key is absent or vanished, and nothing is staged
	Bytes int64 // of the values, fields, members and scores that Stage read, without protocol and metadata
}

const (
	defaultPieceBytes = 1 << 20
	defaultLease      = time.Minute
	// removeTimeout bounds the removal of the staged key, which outlives the caller's context.
	removeTimeout = 5 * time.Second
)

// Stage copies key from `from` to the name staged on `to`, replacing whatever is under that name. The copy carries
// Options.Lease as its TTL. The clients must speak RESP2 and must not retry: a repeated piece would be appended twice.
// Any number of goroutines may call Stage at once, each with its own staged name.
//
// A failed copy returns ErrChanged, an *UnfitError, an *Error, or the error of ctx.
func Stage(ctx context.Context, from, to *redis.Client, key, staged string, o Options) (Result, error) {
	if a, b := from.Options(), to.Options(); key == staged && a.Addr == b.Addr && a.DB == b.DB {
		return Result{}, errSameName
	}
	if o.PieceBytes <= 0 {
		o.PieceBytes = defaultPieceBytes
	}
	if o.Lease <= 0 {
		o.Lease = defaultLease
	}
	c := copier{
		src:  source{client: from, key: key},
		dst:  destination{client: to, key: staged, options: o},
		page: pager{target: o.PieceBytes, count: 1},
	}
	err := c.run(ctx)
	if err == nil {
		return Result{Found: true, Bytes: c.page.total}, nil
	}
	if ctx.Err() != nil {
		err = ctx.Err() // neither server is at fault
	}

	removeCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), removeTimeout)
	defer cancel()
	removeErr := to.Unlink(removeCtx, staged).Err()
	switch {
	case !errors.Is(err, errAbsent):
		return Result{}, err // the lease removes what UNLINK could not
	case removeErr != nil:
		return Result{}, &Error{Destination: true, Err: removeErr}
	}
	return Result{}, nil
}

// A copier is the state of one call of Stage.
type copier struct {
	src  source
	dst  destination
	page pager
}

// run copies the key. The method of each type leaves its last piece queued, so that a small key is one transaction.
func (c *copier) run(ctx context.Context) error {
	memory, err := c.src.probe(ctx)
	if err != nil {
		return err
	}
	if 0 < memory && memory <= int64(c.page.target) {
		c.page.count = maxCount
	}
	switch c.src.kind {
	case "none":
		err = errAbsent
	case "string":
		err = c.copyString(ctx)
	case "list":
		err = c.copyList(ctx)
	case "zset":
		err = c.copySortedSet(ctx)
	case "set":
		err = c.copySet(ctx)
	case "hash":
		err = c.copyHash(ctx)
	case "stream":
		err = c.copyStream(ctx)
	default:
		err = c.unfit("only strings, lists, sets, sorted sets, hashes and streams can")
	}
	if err == nil {
		err = c.dst.flush(ctx)
	}
	if err == nil && !c.dst.created {
		return ErrChanged // the key existed at every read, yet no read returned an element
	}
	if unsupported, ok := errors.AsType[*unsupportedError](err); ok {
		return c.unfit(unsupported.Error())
	}
	return err
}

func (c *copier) unfit(reason string) error {
	return &UnfitError{Key: c.src.key, Type: c.src.kind, Reason: reason}
}
