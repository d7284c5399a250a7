package proxy

import "testing"

func TestARefusedHandshakeDoesNotRepeatThePassword(t *testing.T) {
	const reply = "-ERR unknown command 'AUTH', with args beginning with: 'default' 'hush' \r\n"
	err := (&upstream{}).shake(stepHello, []byte(reply))
	if want := "handshake refused: ERR unknown command 'AUTH'"; err == nil || err.Error() != want {
		t.Errorf("got %v, want %s", err, want)
	}
}
