package section

import (
	"fmt"
	"strconv"
)

// Masked stands for a secret wherever one would be printed.
const Masked = "***"

// Secret is text that must not be printed: every formatting verb, and JSON and YAML, show it masked.
// string(s) is the secret.
type Secret string

func (s Secret) String() string {
	if s == "" {
		return ""
	}
	return Masked
}

// Format masks for every verb; %x and %#v would print the bytes otherwise.
func (s Secret) Format(f fmt.State, _ rune) { _, _ = f.Write([]byte(s.String())) }

// MarshalText is what encoders use.
func (s Secret) MarshalText() ([]byte, error) { return []byte(s.String()), nil }

// Size is a number of bytes, written 64MiB, "200 GB", 1.5Ti, or as a plain number.
type Size int64

func (s Size) String() string {
	for _, unit := range []struct {
		factor Size
		name   string
	}{{1 << 30, "GiB"}, {1 << 20, "MiB"}, {1 << 10, "KiB"}} {
		if s >= unit.factor && s%unit.factor == 0 {
			return fmt.Sprintf("%d%s", s/unit.factor, unit.name)
		}
	}
	return strconv.FormatInt(int64(s), 10)
}

// FileMode holds the permission bits of a file. It is always written in octal, as for chmod: 660, 0660 or 0o660.
type FileMode uint32

func (m FileMode) String() string { return fmt.Sprintf("%04o", uint32(m)) }
