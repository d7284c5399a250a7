package uninstall

import (
	"context"
	"errors"
	"regexp"
	"slices"
	"strings"

	"github.com/redis/go-redis/v9"

	"ringside/cache"
	"ringside/internal/each"
	"ringside/internal/resultcache"
	"ringside/sidecar/topology"
)

// headSize is how much of a value shows whose it is: the size of poison with one writer, which no entry's header
// exceeds, and that of a token.
const headSize = 26

// key is a key whose name is of the kind that ringside gives.
type key struct {
	name    string
	head    string // the first headSize bytes of a string; else empty
	expires bool
}

// form is what one kind of ringside's keys looks like, after cache.Prefix. An application may have used such names
// before ringside came, "rs:driver:7" for one.
type form struct {
	name, head *regexp.Regexp
	lease      bool // it always expires
}

func newForm(name, head string, lease bool) form {
	return form{regexp.MustCompile(`(?s)^` + cache.Prefix + name + `$`), regexp.MustCompile(`^` + head), lease}
}

const (
	token      = `[A-Z2-7]{26}` // from rand.Text
	resultName = `\d+\.0:` + resultcache.Prefix + `[\w-]{43}`
)

var (
	// stagedForm is the only one that ringside makes in other databases than 0.
	stagedForm = newForm(`stage:`+token, ``, true)

	forms = []form{
		stagedForm,
		newForm(`ring`, `[1-9]\d*($| \d+:?| id=)`, false),
		newForm(`ready`, `\d+ [0-9a-f]+$`, false),
		newForm(`closed:.+`, `\d+$`, false),
		newForm(`cop(y|ied):\d+:.+:(db\d+|[0-9a-f]+)`, ``, false),
		newForm(`(founding|driver:\d+|carry:.*)`, token, true),
		newForm(`copy:poll:[0-9a-f]{32}:(tickets|answer)`, ``, true),
		newForm(`copy:replicas`, `\d+$`, false),
		newForm(`copy:topology`, `$`, false), // a hash
		newForm(`copy:incarnation:.+`, `\d+ `, true),
		newForm(`carrying:.+`, ``, true),
		newForm(resultName, `R[\x01\x02]`, true),
		newForm(resultName+`:[0-9a-z]+`, `1$`, true), // its lease
	}
)

func (f form) fits(k key) bool {
	return f.name.MatchString(k.name) && f.head.MatchString(k.head) && (k.expires || !f.lease)
}

// own reports whether ringside has made a key of database db. Pure.
func (k key) own(db int) bool {
	if db != 0 {
		return stagedForm.fits(k)
	}
	if _, _, _, entry := cache.ParseName(k.name); entry && cache.Kind([]byte(k.head)) != cache.KindMalformed {
		return true
	}
	return slices.ContainsFunc(forms, func(f form) bool { return f.fits(k) })
}

// tally counts the keys that a sweep has seen.
type tally struct {
	own, others int64 // of those that begin with cache.Prefix
	unprefixed  int64 // only a sweep of database 0 that removes nothing sees these
}

// sweep counts ringside's keys in one database of a server, and removes them if asked to, the marker last.
func (s *survey) sweep(ctx context.Context, c *cacheServer, db int, remove bool) (tally, error) {
	client, pattern := c.client, cache.Prefix+"*"
	if db != 0 {
		client, pattern = s.d.Cache(c.name, c.addr, db), cache.Prefix+"stage:*"
		defer client.Close()
	} else if !remove {
		pattern = ""
	}
	var found tally
	var marked bool
	err := cache.EachPage(ctx, client, pattern, func(names []string) (bool, error) {
		prefixed := each.Filter(names, func(name string) bool { return strings.HasPrefix(name, cache.Prefix) })
		found.unprefixed += int64(len(names) - len(prefixed))
		own, others, err := classify(ctx, client, db, prefixed)
		found.own, found.others = found.own+int64(len(own)), found.others+others
		if i := slices.Index(own, topology.MarkerName); i >= 0 {
			own, marked = slices.Delete(own, i, i+1), true
		}
		if err == nil && remove && len(own) > 0 {
			err = client.Unlink(ctx, own...).Err()
		}
		return true, err
	})
	if err == nil && remove && marked {
		err = client.Unlink(ctx, topology.MarkerName).Err()
	}
	return found, err
}

// classify returns ringside's keys among names, and how many others there are. Keys that have expired are neither.
func classify(ctx context.Context, c *redis.Client, db int, names []string) (own []string, others int64, err error) {
	type look struct {
		name string
		head *redis.StringCmd
		life *redis.DurationCmd
	}
	var looks []look
	pipe := c.Pipeline()
	for _, name := range names {
		if cache.IsOwn(name) {
			looks = append(looks, look{name, pipe.GetRange(ctx, name, 0, headSize-1), pipe.PTTL(ctx, name)})
		} else {
			others++
		}
	}
	if _, err := pipe.Exec(ctx); err != nil && !noString(err) {
		return nil, 0, err
	}
	const absent = -2
	for _, l := range looks {
		switch {
		case l.head.Err() != nil && !noString(l.head.Err()):
			return nil, 0, l.head.Err()
		case l.life.Err() != nil:
			return nil, 0, l.life.Err()
		case l.life.Val() == absent:
		case key{l.name, l.head.Val(), l.life.Val() >= 0}.own(db):
			own = append(own, l.name)
		default:
			others++
		}
	}
	return own, others, nil
}

// noString reports whether an error only says that a key is absent, or of another type.
func noString(err error) bool {
	return errors.Is(err, redis.Nil) || strings.HasPrefix(err.Error(), "WRONGTYPE")
}
