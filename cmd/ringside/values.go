package main

import (
	"errors"
	"fmt"
	"reflect"
	"strings"
	"time"

	"github.com/alecthomas/kong"

	"ringside/sidecar/config"
)

// valueMappers make flags and arguments take what the configuration file takes: durations such as 1d, and words in any
// letter case. The tag type:"name" marks the name of a server or a keyspace.
func valueMappers() kong.Option {
	return kong.OptionFunc(func(k *kong.Kong) error {
		for _, option := range []kong.Option{
			kong.TypeMapper(reflect.TypeFor[time.Duration](), kong.MapperFunc(decodeDuration)),
			kong.KindMapper(reflect.String, kong.MapperFunc(decodeString)),
			kong.NamedMapper("name", kong.MapperFunc(decodeName)),
			kong.NamedMapper("file", kong.MapperFunc(decodeFile)),
		} {
			if err := option.Apply(k); err != nil {
				return err
			}
		}
		return nil
	})
}

func decodeDuration(ctx *kong.DecodeContext, target reflect.Value) error {
	var text string
	if err := ctx.Scan.PopValueInto("duration", &text); err != nil {
		return err
	}
	d, err := config.ParseDuration(text)
	if err != nil {
		return fmt.Errorf("%q %w", text, err)
	}
	target.SetInt(int64(d))
	return nil
}

// decodeString gives a word of an enum the spelling of its declaration, and leaves any other text as it is.
func decodeString(ctx *kong.DecodeContext, target reflect.Value) error {
	if err := ctx.Scan.PopValueInto("string", target.Addr().Interface()); err != nil || ctx.Value.Enum == "" {
		return err
	}
	for _, word := range ctx.Value.EnumSlice() {
		if strings.EqualFold(word, target.String()) {
			target.SetString(word)
		}
	}
	return nil
}

func decodeName(ctx *kong.DecodeContext, target reflect.Value) error {
	err := decodeString(ctx, target)
	target.SetString(config.FoldName(target.String()))
	return err
}

// decodeFile refuses an empty name, so that an unset shell variable does not send a change to the default sidecar.
func decodeFile(ctx *kong.DecodeContext, target reflect.Value) error {
	err := decodeString(ctx, target)
	if err == nil && target.String() == "" {
		return errors.New("the name of the file is empty")
	}
	return err
}

// withoutPasswords masks the passwords of the arguments in an error, which may quote any of them: kong repeats an
// argument that it does not expect, the file system a path, and a sidecar a name that it does not know.
func withoutPasswords(err error, args []string) error {
	if err == nil {
		return nil
	}
	return reworded{err, config.RedactIn(err.Error(), args)}
}
