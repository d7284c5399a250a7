package config

import (
	"errors"
	"fmt"
	"math/big"
	"regexp"
	"strconv"
	"strings"
	"time"

	"ringside/sidecar/config/internal/section"
)

// durationPart matches a number and its unit at the beginning of a text.
var durationPart = regexp.MustCompile(`^([0-9]+(?:\.[0-9]+)?)[\s\pZ]*(\pL+)[\s\pZ]*`)

// ParseDuration reads 500ms, 1h30m, 1d, "10 min" and the like, in any letter case. A number other than 0 needs a unit.
// The error continues the name of the key or flag.
func ParseDuration(text string) (time.Duration, error) {
	return parseDuration(strings.TrimSpace(text))
}

func parseDuration(text string) (time.Duration, error) {
	if d, err := time.ParseDuration(text); err == nil {
		return d, nil
	}
	if n, err := strconv.ParseUint(text, 10, 32); err == nil {
		return 0, fmt.Errorf("needs a unit: write %ds, %dms or %dm", n, n, n)
	}
	var sum time.Duration
	for {
		m := durationPart.FindStringSubmatch(text)
		if m == nil || durationUnit(m[2]) == 0 {
			return 0, errors.New("is no duration: write a number and a unit, such as 500ms, 10s, 5m or 1h")
		}
		part, ok := scale(m[1], int64(durationUnit(m[2])))
		if sum += time.Duration(part); !ok || sum < 0 {
			return 0, errors.New("is too long a duration")
		}
		if text = text[len(m[0]):]; text == "" {
			return sum, nil
		}
	}
}

// durationUnit returns the unit that a word stands for, or 0.
func durationUnit(word string) time.Duration {
	switch strings.ToLower(word) {
	case "ns":
		return time.Nanosecond
	case "us", "µs", "μs":
		return time.Microsecond
	case "ms", "msec", "msecs", "milli", "millis", "millisecond", "milliseconds":
		return time.Millisecond
	case "s", "sec", "secs", "second", "seconds":
		return time.Second
	case "m", "min", "mins", "minute", "minutes":
		return time.Minute
	case "h", "hr", "hrs", "hour", "hours":
		return time.Hour
	case "d", "day", "days":
		return 24 * time.Hour
	case "w", "week", "weeks":
		return 7 * 24 * time.Hour
	}
	return 0
}

// scale multiplies a decimal number by a unit exactly, and rounds down. ok is false if the product is too large.
func scale(number string, unit int64) (product int64, ok bool) {
	r, ok := new(big.Rat).SetString(number)
	if !ok {
		return 0, false
	}
	r.Mul(r, big.NewRat(unit, 1))
	n := new(big.Int).Quo(r.Num(), r.Denom())
	return n.Int64(), n.IsInt64()
}

// formatDuration is the shortest text that parseDuration reads as d.
func formatDuration(d time.Duration) string {
	s := d.String()
	if strings.HasSuffix(s, "m0s") {
		s = strings.TrimSuffix(s, "0s")
	}
	if strings.HasSuffix(s, "h0m") {
		s = strings.TrimSuffix(s, "0m")
	}
	return s
}

// Size is a number of bytes, written 64MiB, "200 GB", 1.5Ti, or as a plain number.
type Size = section.Size

const (
	kib Size = 1 << 10
	mib Size = 1 << 20
	gib Size = 1 << 30
)

// sizeText captures the number, its fraction, and the first letter of the unit.
var sizeText = regexp.MustCompile(`^((?:0|[1-9][0-9]*)(\.[0-9]+)?)[\s\pZ]*(?:([kmgt])i?b?|b|bytes?)?$`)

// parseSize reads a Size. Every unit is a power of 1024, however it is spelled, as Redis's kb, mb and gb are.
func parseSize(text string) (Size, error) {
	const rule = "is no size: write a number of bytes, or such as 512KiB, 64MiB, 1GiB"
	m := sizeText.FindStringSubmatch(strings.ToLower(text))
	if m == nil || m[2] != "" && m[3] == "" {
		return 0, errors.New(rule)
	}
	n, ok := scale(m[1], 1<<(10*strings.Index(" kmgt", m[3])))
	if !ok {
		return 0, errors.New(rule)
	}
	return Size(n), nil
}

// FileMode holds the permission bits of a file. It is always written in octal, as for chmod: 660, 0660 or 0o660.
type FileMode = section.FileMode

// ownerOnly lets a file's owner, and no other user, read and write it.
const ownerOnly FileMode = 0o600

var octalMode = regexp.MustCompile(`^(?:0o?)?([0-7]{3})$`)

func parseFileMode(text string) (FileMode, error) {
	m := octalMode.FindStringSubmatch(text)
	if m == nil {
		return 0, errors.New("is no file mode: write three octal digits as for chmod, such as 660")
	}
	bits, err := strconv.ParseUint(m[1], 8, 32)
	return FileMode(bits), err
}
