package plan

import "testing"

func TestForDatabaseReplacesOnlyItsName(t *testing.T) {
	for sql, want := range map[string]string{
		"alter database app set x.y = 'alter database app'":      "alter database s2 set x.y = 'alter database app'",
		`/* in database a */ ALTER DATABASE "a ""b""" RESET ALL`: "/* in database a */ ALTER DATABASE s2 RESET ALL",
		"alter role database in database database reset all":     "alter role database in database s2 reset all",
	} {
		if got := string(ForDatabase([]byte(sql), []byte("s2"))); got != want {
			t.Errorf("%s: got %s, want %s", sql, got, want)
		}
	}
}
