package admin

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"reflect"
	"strings"
	"unicode/utf8"
)

// maxChange bounds the body of a change, in bytes.
const maxChange = 64 << 10

// readBody reads the body of a change, which is one JSON object: all of it is looked at before any of it is carried out. The error says what is wrong with it.
func readBody(w http.ResponseWriter, r *http.Request) ([]byte, error) {
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxChange))
	if large, ok := errors.AsType[*http.MaxBytesError](err); ok {
		return nil, fmt.Errorf("the body is longer than %d bytes", large.Limit)
	} else if err != nil {
		return nil, errors.New("the body did not come whole")
	}
	var one json.RawMessage
	d := json.NewDecoder(bytes.NewReader(body))
	err = d.Decode(&one)
	switch {
	case errors.Is(err, io.EOF):
		return nil, errors.New("the body is empty")
	case errors.Is(err, io.ErrUnexpectedEOF):
		return nil, errors.New("the body is no JSON: it ends too early")
	case err != nil:
		return nil, fmt.Errorf("the body is no JSON: %w", err)
	case !utf8.Valid(body): // what is no text would be replaced, and another key than the one that was meant be named
		return nil, errors.New("the body is not UTF-8")
	case one[0] != '{' || len(bytes.TrimSpace(body[d.InputOffset():])) > 0:
		return nil, errors.New("the body must be one JSON object")
	}
	return body, nil
}

// bodyError is a fault of the body's form. Whoever wrote it is shown one; who gave a wrong value to the command line has written none.
type bodyError struct{ reason string }

func (e *bodyError) Error() string { return e.reason }

// decodeBody fills in what a change has. What it does not have is an error, for it may be a slip that matters.
func decodeBody(body []byte, into any) error {
	d := json.NewDecoder(bytes.NewReader(body))
	d.DisallowUnknownFields()
	err := d.Decode(into)
	kind, ok := errors.AsType[*json.UnmarshalTypeError](err)
	switch {
	case !ok && err != nil:
		return &bodyError{strings.TrimPrefix(err.Error(), "json: ")}
	case !ok:
		return nil
	}
	wanted := map[reflect.Kind]string{reflect.Int64: "a whole number", reflect.Bool: "true or false", reflect.String: "text"}[kind.Type.Kind()]
	given := kind.Value
	if given == "string" {
		given = "text"
	}
	return &bodyError{fmt.Sprintf("%s must be %s, not %s", strings.ToLower(kind.Field), wanted, given)}
}
