package auth

import (
	"crypto/pbkdf2"
	"crypto/sha512"
	"crypto/subtle"
	"encoding/base64"
	"fmt"
	"strconv"
	"strings"

	"golang.org/x/crypto/argon2"

	"github.com/trivium-mq/trivium/kernel"
)

// HashMosquitto is the algorithm of a hash whose text is that of a Mosquitto password file.
const HashMosquitto kernel.HashAlgorithm = "mosquitto"

// Limits of the work that one of Mosquitto's hashes may demand.
const (
	maxIterations = 1_000_000
	// fastIterations, about a millisecond, is the most that mosquitto_passwd uses by default.
	fastIterations = 1000
	maxArgon2KiB   = 64 << 10
	maxArgon2Time  = 10
	minDigest      = 16
)

// mosquittoHash is a hash from a Mosquitto password file:
//
//	$6$SALT$DIGEST                          SHA-512 of password and salt (before 2.0)
//	$7$ITERATIONS$SALT$DIGEST               PBKDF2-SHA512
//	$argon2id$v=19$m=M,t=T,p=P$SALT$DIGEST  Argon2id (2.1)
type mosquittoHash struct {
	salt, digest []byte
	iterations   int    // 0 for SHA-512
	memory       uint32 // KiB; 0 unless it is Argon2id
	threads      uint8
}

func parseMosquitto(text string) (h mosquittoHash, ok bool) {
	f := strings.Split(text, "$")
	if len(f) < 4 || len(text) > 512 || f[0] != "" {
		return h, false
	}

	var errSalt, errDigest error
	h.salt, errSalt = base64.RawStdEncoding.DecodeString(strings.TrimRight(f[len(f)-2], "="))
	h.digest, errDigest = base64.RawStdEncoding.DecodeString(strings.TrimRight(f[len(f)-1], "="))
	switch {
	case errSalt != nil || errDigest != nil:
		return h, false
	case f[1] == "6" && len(f) == 4:
		return h, len(h.digest) == sha512.Size
	case f[1] == "7" && len(f) == 5:
		h.iterations, _ = strconv.Atoi(f[2]) // an error leaves it out of range
		return h, h.iterations > 0 && h.iterations <= maxIterations && len(h.digest) == sha512.Size
	case f[1] == "argon2id" && len(f) == 6 && f[2] == "v=19":
		_, err := fmt.Sscanf(f[3], "m=%d,t=%d,p=%d", &h.memory, &h.iterations, &h.threads)
		return h, err == nil && h.memory > 0 && h.memory <= maxArgon2KiB && h.iterations > 0 && h.iterations <= maxArgon2Time &&
			h.threads > 0 && len(h.digest) >= minDigest
	}
	return h, false
}

// isSlow reports whether the check of a hash must wait for one of a Verifier's slots.
func isSlow(stored kernel.PasswordHash) bool {
	if stored.Algorithm != HashMosquitto {
		return stored.Algorithm == kernel.HashBcrypt
	}
	h, _ := parseMosquitto(stored.Hash)
	return h.memory > 0 || h.iterations > fastIterations
}

func (h *mosquittoHash) check(password string) bool {
	var got []byte
	switch {
	case strings.HasSuffix(password, "\x00"): // HMAC pads its key with zeros
		return false
	case h.memory > 0:
		got = argon2.IDKey([]byte(password), h.salt, uint32(h.iterations), h.memory, h.threads, uint32(len(h.digest)))
	case h.iterations > 0:
		got, _ = pbkdf2.Key(sha512.New, password, h.salt, h.iterations, sha512.Size) // an error leaves no key
	default:
		sum := sha512.Sum512(append([]byte(password), h.salt...))
		got = sum[:]
	}
	return subtle.ConstantTimeCompare(got, h.digest) == 1
}
