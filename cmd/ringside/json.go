package main

import (
	"bytes"
	"encoding/json"
	"io"
)

// writeJSON prints a JSON answer as it came, ending in one newline.
func writeJSON(w io.Writer, body []byte) error {
	_, err := w.Write(append(bytes.TrimRight(body, "\n"), '\n'))
	return err
}

// encodeJSON prints a value as one line of JSON.
func encodeJSON[T any](w io.Writer, value T) error { return json.NewEncoder(w).Encode(value) }
