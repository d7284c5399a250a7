package resultcache

import (
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/sha256"
	"fmt"
)

// The sealed entry of a result, in cluster format 4.
//
//	byte 0  'R'
//	byte 1  format version, 2
//	2..     the stamps, which tell a reader whose write has invalidated the result
//	then    a random nonce (12), an entry of version 1 without stamps under AES-256-GCM, and the tag (16)
//
// The additional data are the entry's name and the stamps.
const sealedHead = "R\x02"

// leastSecret is the least length of a secret, in bytes.
const leastSecret = 16

// Seal keeps the clients of a cache server from reading and forging results. It is immutable.
type Seal struct {
	// Random nonces are safe for 2^32 entries under one key, which a busy cluster stores in days. So the first byte of
	// a result's key chooses one of several.
	ciphers [256]cipher.AEAD
}

// NewSeal derives a cluster's keys from its secret.
func NewSeal(secret []byte, cluster string) (*Seal, error) {
	if len(secret) < leastSecret {
		return nil, fmt.Errorf("the secret of cached results has fewer than %d bytes: "+
			"run UPDATE ringside.result_secret SET secret = DEFAULT on the home shard", leastSecret)
	}
	s := &Seal{}
	for i := range s.ciphers {
		key, err := hkdf.Key(sha256.New, secret, []byte(cluster), fmt.Sprint("ringside result ", i), 32)
		if err != nil {
			return nil, err
		}
		block, err := aes.NewCipher(key)
		if err != nil {
			return nil, err
		}
		if s.ciphers[i], err = cipher.NewGCMWithRandomNonce(block); err != nil {
			return nil, err
		}
	}
	return s, nil
}

// Codec writes and reads the entries of lookups, sealed or not as Lookup.Seal says. The zero value is ready, and
// allocates nothing once warm. It is for one goroutine.
type Codec struct{ bound, plain []byte }

func (c *Codec) bind(q *Lookup, name []byte) []byte {
	c.bound = append(append(c.bound[:0], name...), q.Stamps...)
	return c.bound
}

// Append appends the entry that is to have this name.
func (c *Codec) Append(dst []byte, q *Lookup, name []byte, r Result) []byte {
	if q.Seal == nil {
		return r.Append(dst, q.Stamps)
	}
	c.plain = r.Append(c.plain[:0], nil)
	dst = append(append(dst, sealedHead...), q.Stamps...)
	return q.Seal.ciphers[q.Key[0]].Seal(dst, nil, c.plain, c.bind(q, name))
}

// Decode reports false unless Append has made the entry, with that name and these stamps. The result is valid until
// the next call, and for as long as the entry is.
func (c *Codec) Decode(q *Lookup, name, entry []byte) (Result, bool) {
	if q.Seal == nil {
		return Decode(entry, q.Stamps)
	}
	sealed, fresh := bytes.CutPrefix(q.stampsIn(entry), q.Stamps)
	if !fresh {
		return Result{}, false
	}
	plain, err := q.Seal.ciphers[q.Key[0]].Open(c.plain[:0], nil, sealed, c.bind(q, name))
	if err != nil {
		return Result{}, false
	}
	c.plain = plain
	return Decode(plain, nil)
}

// stampsIn returns an entry from its stamps on, or nil if it is not of the lookup's version.
func (q *Lookup) stampsIn(entry []byte) []byte {
	head, size := sealedHead, len(sealedHead)
	if q.Seal == nil {
		head, size = entryHead, headerSize
	}
	if len(entry) < size || string(entry[:len(head)]) != head {
		return nil
	}
	return entry[size:]
}

// FirstEnded returns the first of the tokens that has another value than when the entry was stored, or nil.
func (q *Lookup) FirstEnded(entry []byte) *Token {
	stamps := q.stampsIn(entry)
	for at := 0; at+StampSize <= min(len(stamps), len(q.Stamps)); at += StampSize {
		if !bytes.Equal(stamps[at:at+StampSize], q.Stamps[at:at+StampSize]) {
			return q.Tokens[at/StampSize]
		}
	}
	return nil
}
