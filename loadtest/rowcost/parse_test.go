package main

import "testing"

func TestIsRow(t *testing.T) {
	if err := isRow([]byte("$9\r\n{\"id\":42,\"name\":1}\r\n"), 42); err != nil {
		t.Error(err)
	}
	for _, bad := range []string{"$-1\r\n", "$9\r\n{\"id\":421}\r\n", "-ERR no\r\n", ""} {
		if isRow([]byte(bad), 42) == nil {
			t.Errorf("%q is taken for user:42", bad)
		}
	}
}
