package handover

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/redis/go-redis/v9"

	"ringside/cache"
)

// libraries copies function libraries from one server to another. They belong to a server and not to a database, so it
// replaces and deletes none: other databases may be using them.
type libraries struct {
	from, to         *redis.Client
	fromName, toName string
}

// missing returns the source's libraries that the destination lacks. A *StopError says that it cannot take them.
func (l libraries) missing(ctx context.Context) ([]redis.Library, error) {
	withCode := redis.FunctionListQuery{WithCode: true}
	wanted, err := l.from.FunctionList(ctx, withCode).Result()
	if cache.IsMissing(err) {
		return nil, nil // then the sidecars teach the libraries that they have seen
	}
	if err != nil || len(wanted) == 0 {
		return nil, serverError(l.fromName, err)
	}
	there, err := l.to.FunctionList(ctx, withCode).Result()
	if cache.IsMissing(err) {
		return nil, l.refusal(wanted[0], err)
	}
	if err != nil {
		return nil, serverError(l.toName, err)
	}
	missing, conflict := compareLibraries(wanted, there)
	if conflict != "" {
		return nil, stop("%s cannot take the functions of %s: %s. Load the right library on both, or delete the wrong "+
			"one, with redis-cli", l.toName, l.fromName, conflict)
	}
	return missing, nil
}

// compareLibraries returns those of the wanted libraries that are not there, or says why one cannot be loaded.
func compareLibraries(wanted, there []redis.Library) (missing []redis.Library, conflict string) {
	libraryOf := map[string]string{}
	for _, library := range there {
		for _, f := range library.Functions {
			libraryOf[f.Name] = library.Name
		}
	}
	for _, library := range wanted {
		if i := slices.IndexFunc(there, func(l redis.Library) bool { return l.Name == library.Name }); i >= 0 {
			if there[i].Code != library.Code {
				return nil, fmt.Sprintf("it has other code for library %q", library.Name)
			}
			continue
		}
		for _, f := range library.Functions {
			if other, taken := libraryOf[f.Name]; taken {
				return nil, fmt.Sprintf("it has function %q in library %q, not in %q", f.Name, other, library.Name)
			}
		}
		missing = append(missing, library)
	}
	return missing, ""
}

// copy loads the missing libraries on the destination.
func (l libraries) copy(ctx context.Context) error {
	missing, err := l.missing(ctx)
	for _, library := range missing {
		err := l.to.FunctionLoad(ctx, library.Code).Err()
		_, refused := errors.AsType[redis.Error](err)
		switch {
		case err == nil, redis.HasErrorPrefix(err, fmt.Sprintf("Library '%s' already exists", library.Name)):
			// A sidecar, or the driver of another source, may have loaded it meanwhile.
		case refused:
			return l.refusal(library, err)
		default:
			return serverError(l.toName, err)
		}
	}
	return err
}

func (l libraries) refusal(library redis.Library, answer error) error {
	return stop("function library %q cannot be carried from %s to %s, which answers %q",
		library.Name, l.fromName, l.toName, answer)
}
