package pollsql

import (
	"strings"
	"time"
)

// relayedPrefix begins no value of an expression, since those are JSON objects.
const relayedPrefix = "relayed "

// Relayed marks a value that another sidecar's poll has got. The shard was asked at most delay ago.
func Relayed(value string, delay time.Duration) string {
	return relayedPrefix + delay.String() + " " + value
}

// CutRelayed undoes Relayed. It returns any other text as the value, with relayed false.
func CutRelayed(text string) (value string, delay time.Duration, relayed bool) {
	rest, marked := strings.CutPrefix(text, relayedPrefix)
	written, value, _ := strings.Cut(rest, " ")
	delay, err := time.ParseDuration(written)
	if !marked || err != nil {
		return text, 0, false
	}
	return value, delay, true
}
