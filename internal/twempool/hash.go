package twempool

import (
	"crypto/md5"
	"encoding/binary"
	"hash/crc32"
)

// The names of the hash that is twemproxy's default. twemproxy reads a key as C's char, so bytes above 127 hash
// differently where that is signed, as on x86, and where it is unsigned, as on Linux for Arm.
const (
	FNV         = "fnv1a_64"
	FNVUnsigned = "fnv1a_64_unsigned"
)

// Hashes returns the names of the supported hash functions.
func Hashes() []string { return []string{FNV, "murmur", "md5", "crc32a", "crc16", FNVUnsigned} }

// hashNamed returns the function of a name, or nil.
func hashNamed(name string) func(key []byte) uint32 {
	switch name {
	case FNV:
		return fnv1a[int8]
	case FNVUnsigned:
		return fnv1a[uint8]
	case "murmur":
		return murmur2
	case "md5":
		return md5Word
	case "crc32a":
		return crc32.ChecksumIEEE
	case "crc16":
		return crc16Wide
	}
	return nil
}

// fnv1a is the low half of the 64-bit FNV-1a, with each byte read as a Char.
func fnv1a[Char int8 | uint8](key []byte) uint32 {
	const offset, prime = 0x84222325, 0x1b3
	sum := uint32(offset)
	for _, b := range key {
		sum ^= uint32(Char(b))
		sum *= prime
	}
	return sum
}

// murmur2 is the 32-bit MurmurHash2, with a seed that depends on the key's length.
func murmur2(key []byte) uint32 {
	const multiplier, seedFactor = 0x5bd1e995, 0xdeadbeef
	length := uint32(len(key))
	sum := (seedFactor * length) ^ length
	for ; len(key) >= 4; key = key[4:] {
		word := binary.LittleEndian.Uint32(key) * multiplier
		word ^= word >> 24
		sum = (sum * multiplier) ^ (word * multiplier)
	}
	if len(key) > 0 {
		var tail [4]byte
		copy(tail[:], key)
		sum ^= binary.LittleEndian.Uint32(tail[:])
		sum *= multiplier
	}
	sum ^= sum >> 13
	sum *= multiplier
	return sum ^ (sum >> 15)
}

func md5Word(key []byte) uint32 {
	sum := md5.Sum(key)
	return binary.LittleEndian.Uint32(sum[:])
}

// crc16Wide is CRC-16/XMODEM in a register of 32 bits. The upper half keeps what is shifted out of the lower one, and
// counts for the placement.
func crc16Wide(key []byte) uint32 {
	const polynomial = 0x1021
	var sum uint32
	for _, b := range key {
		remainder := uint16(byte(sum>>8)^b) << 8
		for range 8 {
			carry := remainder >> 15
			remainder = (remainder << 1) ^ (carry * polynomial)
		}
		sum = (sum << 8) ^ uint32(remainder)
	}
	return sum
}
