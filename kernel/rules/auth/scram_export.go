package auth

import (
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
)

// Bounds of an imported key. The least number of iterations is scramIterations.
const (
	// maxScramIterations is Kafka's limit. Each login with a password runs the iterations.
	maxScramIterations = 16384
	maxScramSalt       = 256
)

// checksumBytes is the length of ExportedScram.Checksum before it is encoded.
const checksumBytes = 16

// ExportedScram holds a user's SCRAM keys as text. It is as secret as a password hash. The zero
// value has no keys.
type ExportedScram struct {
	// Keys have the form MECHANISM$ITERATIONS:SALT$STOREDKEY:SERVERKEY (RFC 5803 section 3).
	Keys []string `json:"scram_keys,omitempty"`
	// Checksum ties the keys to the hash of the same password. It detects edits, not forgery.
	Checksum string `json:"scram_checksum,omitempty"`
}

// ExportScram returns the keys of a user.
func ExportScram(u *kernel.User) (e ExportedScram) {
	if len(u.Scram) == 0 {
		return e
	}
	encode := base64.StdEncoding.EncodeToString
	for _, k := range u.Scram {
		e.Keys = append(e.Keys, fmt.Sprintf("%s$%d:%s$%s:%s",
			k.Mechanism, k.Iterations, encode(k.Salt), encode(k.StoredKey), encode(k.ServerKey)))
	}
	e.Checksum = scramChecksum(u.Password, e.Keys)
	return e
}

// KeysFor returns the keys if they were exported with hash. Otherwise the keys may belong to an earlier password, and
// KeysFor returns none. Errors: CodeInvalid, which does not quote a key.
func (e ExportedScram) KeysFor(hash kernel.PasswordHash) ([]kernel.ScramKey, error) {
	var keys []kernel.ScramKey
	for _, text := range e.Keys {
		key, err := parseScramKey(text)
		if err != nil {
			return nil, err
		}
		if slices.ContainsFunc(keys, func(k kernel.ScramKey) bool { return k.Mechanism == key.Mechanism }) {
			return nil, invalidScramKey("there are two for %s", key.Mechanism)
		}
		keys = append(keys, key)
	}

	if e.Checksum != scramChecksum(hash, e.Keys) {
		return nil, nil
	}
	return keys, nil
}

func scramChecksum(hash kernel.PasswordHash, keys []string) string {
	lines := append([]string{string(hash.Algorithm), FormatHash(hash)}, keys...)
	sum := sha256.Sum256([]byte(strings.Join(lines, "\n")))
	return base64.StdEncoding.EncodeToString(sum[:checksumBytes])
}

func parseScramKey(text string) (key kernel.ScramKey, err error) {
	mechanism, rest, _ := strings.Cut(text, "$")
	iterations, rest, _ := strings.Cut(rest, ":")
	salt, rest, _ := strings.Cut(rest, "$")
	stored, server, _ := strings.Cut(rest, ":")

	size := 0
	for _, d := range scramDigests {
		if d.name == mechanism {
			key.Mechanism = d.name
			size = d.digest().Size()
		}
	}
	if size == 0 {
		return key, invalidScramKey("the mechanism must be %s or %s", ScramSHA256, ScramSHA512)
	}
	key.Iterations, err = strconv.Atoi(iterations)
	if err != nil || key.Iterations < scramIterations || key.Iterations > maxScramIterations {
		return key, invalidScramKey("the iterations must be between %d and %d", scramIterations, maxScramIterations)
	}
	key.Salt = decodeSized(salt, 1, maxScramSalt)
	if key.Salt == nil {
		return key, invalidScramKey("the salt must be 1 to %d bytes in base64", maxScramSalt)
	}
	key.StoredKey = decodeSized(stored, size, size)
	key.ServerKey = decodeSized(server, size, size)
	if key.StoredKey == nil || key.ServerKey == nil {
		return key, invalidScramKey("the stored key and the server key of %s must be %d bytes in base64", key.Mechanism, size)
	}
	return key, nil
}

// decodeSized decodes base64. It returns nil unless the result has least to most bytes.
func decodeSized(text string, least, most int) []byte {
	if len(text) > base64.StdEncoding.EncodedLen(most) {
		return nil
	}
	raw, err := base64.StdEncoding.DecodeString(text)
	if err != nil || len(raw) < least || len(raw) > most {
		return nil
	}
	return raw
}

func invalidScramKey(format string, args ...any) error {
	return kernel.Errorf(kernel.CodeInvalid, "user", "", "invalid SCRAM key: %s", fmt.Sprintf(format, args...))
}
