package keyspace

import "testing"

func TestEveryByteAtEveryPlaceOfANumber(t *testing.T) {
	for at := range 18 {
		for c := range 256 {
			value := []byte("199999990000000099")
			value[at] = byte(c)
			if want := isDigit(byte(c)) && value[0] != '0'; isShortNumber(value) != want {
				t.Errorf("%q: want %v", value, want)
			}
		}
	}
}
