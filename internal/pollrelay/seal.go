package pollrelay

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/sha256"
	"errors"
)

// leastSecret is the least length of a secret, in bytes.
const leastSecret = 16

// seal keeps the clients of a cache server from reading and forging answers. A stored answer is its ticket, and then a
// random nonce and the answer under AES-256-GCM. The additional data are the ticket and the name of the key.
type seal struct{ aead cipher.AEAD }

func newSeal(secret []byte) (*seal, error) {
	if len(secret) < leastSecret {
		return nil, errors.New("the secret is too short")
	}
	key, err := hkdf.Key(sha256.New, secret, nil, "ringside poll", 32)
	if err != nil {
		return nil, err
	}
	block, err := aes.NewCipher(key)
	if err != nil {
		return nil, err
	}
	aead, err := cipher.NewGCMWithRandomNonce(block)
	if err != nil {
		return nil, err
	}
	return &seal{aead}, nil
}

// wrap returns what is to be stored under key.
func (s *seal) wrap(key string, t ticket, answer []byte) []byte {
	return s.aead.Seal([]byte(t), nil, answer, []byte(string(t)+key))
}

// unwrap reports false unless wrap has made stored, for that key.
func (s *seal) unwrap(key, stored string) ([]byte, bool) {
	t := ticketOf(stored)
	answer, err := s.aead.Open(nil, nil, []byte(stored[len(t):]), []byte(string(t)+key))
	return answer, err == nil
}

// ticketOf returns the ticket that a stored answer claims to have.
func ticketOf(stored string) ticket { return ticket(stored[:min(len(stored), ticketSize)]) }
