package auth

import (
	"bytes"
	"crypto/md5" // RabbitMQ's oldest format, for taking users over
	"crypto/pbkdf2"
	"crypto/rand"
	"crypto/sha256"
	"crypto/sha512"
	"crypto/subtle"
	"encoding/base64"
	"fmt"
	"hash"
	"strings"

	"golang.org/x/crypto/bcrypt"

	"github.com/trivium-mq/trivium/kernel"
)

const (
	// maxBcryptCost is the highest accepted cost, about 4 s of CPU.
	maxBcryptCost = 16
	// bcryptBytes is bcrypt's input limit.
	bcryptBytes = 72
	// maxPassword is the longest password in bytes.
	maxPassword = 4096
	// saltBytes is the length of the salt at the start of a hash in RabbitMQ's formats.
	saltBytes = 4
)

// bcryptCost is the cost of new hashes: about 60 ms of one core. Tests lower it.
var bcryptCost = 10

// digests are the hashes of RabbitMQ's formats.
var digests = map[kernel.HashAlgorithm]func() hash.Hash{
	kernel.HashSHA256: sha256.New,
	kernel.HashSHA512: sha512.New,
	kernel.HashMD5:    md5.New,
}

// HashPassword returns the hash that is stored for a password. It returns CodeInvalid if the password is empty or too
// long.
func HashPassword(password string) (kernel.PasswordHash, error) {
	if err := ValidatePassword(password); err != nil {
		return kernel.PasswordHash{}, err
	}
	text, err := bcrypt.GenerateFromPassword(forBcrypt(password), bcryptCost)
	if err != nil {
		return kernel.PasswordHash{}, fmt.Errorf("hash a password: %w", err)
	}
	return kernel.PasswordHash{Algorithm: kernel.HashBcrypt, Hash: string(text)}, nil
}

// SaltedHash returns a cheap hash, for the publicly known default password.
func SaltedHash(password string) kernel.PasswordHash {
	var salt [saltBytes]byte
	_, _ = rand.Read(salt[:]) // never fails
	sum := sha256.Sum256(append(salt[:], password...))
	return kernel.PasswordHash{Algorithm: kernel.HashSHA256, Hash: string(salt[:]) + string(sum[:])}
}

// ValidatePassword returns CodeInvalid for an empty or overlong password.
func ValidatePassword(password string) error {
	switch {
	case password == "":
		return kernel.Errorf(kernel.CodeInvalid, "user", "", "the password is empty")
	case len(password) > maxPassword:
		return kernel.Errorf(kernel.CodeInvalid, "user", "", "a password is at most %d bytes long", maxPassword)
	}
	return nil
}

// forBcrypt prehashes a password longer than bcrypt's limit, so that all of it counts.
func forBcrypt(password string) []byte {
	if len(password) <= bcryptBytes {
		return []byte(password)
	}
	sum := sha256.Sum256([]byte(password))
	return []byte(base64.StdEncoding.EncodeToString(sum[:]))
}

// CheckPassword compares a password with a hash in constant time. It is slow for bcrypt;
// see Verifier.
func CheckPassword(h kernel.PasswordHash, password string) bool {
	if password == "" || len(password) > maxPassword {
		return false
	}
	if h.Algorithm == kernel.HashBcrypt {
		return bcrypt.CompareHashAndPassword([]byte(h.Hash), forBcrypt(password)) == nil
	}
	if h.Algorithm == HashMosquitto {
		parsed, ok := parseMosquitto(h.Hash)
		return ok && parsed.check(password)
	}

	digest, ok := digests[h.Algorithm]
	if !ok || len(h.Hash) <= saltBytes {
		return false
	}

	d := digest()
	d.Write([]byte(h.Hash[:saltBytes]))
	d.Write([]byte(password))
	return subtle.ConstantTimeCompare(d.Sum(nil), []byte(h.Hash[saltBytes:])) == 1
}

// ParseHash parses a hash as it is written in configuration and definitions: bcrypt's or Mosquitto's text, or a
// RabbitMQ hash in base64. If algorithm is empty, the format is recognized from the text. Errors: CodeInvalid.
func ParseHash(text string, algorithm kernel.HashAlgorithm) (kernel.PasswordHash, error) {
	invalid := func(why string) (kernel.PasswordHash, error) {
		return kernel.PasswordHash{}, kernel.Errorf(kernel.CodeInvalid, "user", "", "the password hash is not a valid %s", why)
	}
	if algorithm == kernel.HashBcrypt || (algorithm == kernel.HashNone && strings.HasPrefix(text, "$2")) {
		if cost, err := bcrypt.Cost([]byte(text)); err != nil || len(text) != 60 || cost > maxBcryptCost {
			return invalid(fmt.Sprintf("bcrypt hash with a cost of at most %d", maxBcryptCost))
		}
		return kernel.PasswordHash{Algorithm: kernel.HashBcrypt, Hash: text}, nil
	}
	if algorithm == HashMosquitto || (algorithm == kernel.HashNone && strings.HasPrefix(text, "$")) {
		if _, ok := parseMosquitto(text); !ok {
			return invalid("Mosquitto hash: $6$, $7$ or $argon2id$, with a moderate cost")
		}
		return kernel.PasswordHash{Algorithm: HashMosquitto, Hash: text}, nil
	}

	raw, err := base64.StdEncoding.DecodeString(text)
	if err != nil {
		return invalid("base64")
	}

	if algorithm == kernel.HashNone {
		for a, digest := range digests {
			if len(raw) == saltBytes+digest().Size() {
				algorithm = a
			}
		}
	}

	digest, ok := digests[algorithm]
	if !ok || len(raw) != saltBytes+digest().Size() {
		return invalid("hash of a known algorithm: 4 bytes of salt and a SHA-256, SHA-512 or MD5 digest")
	}
	return kernel.PasswordHash{Algorithm: algorithm, Hash: string(raw)}, nil
}

// FormatHash writes a hash as ParseHash reads it.
func FormatHash(h kernel.PasswordHash) string {
	if _, ok := digests[h.Algorithm]; ok {
		return base64.StdEncoding.EncodeToString([]byte(h.Hash))
	}
	return h.Hash
}

// ScramKeys derives a password's keys for all SCRAM mechanisms (RFC 5802 section 3).
func ScramKeys(password string) ([]kernel.ScramKey, error) {
	var keys []kernel.ScramKey
	for _, m := range scramDigests {
		salt := make([]byte, scramSalt)
		_, _ = rand.Read(salt) // never fails
		key, err := scramKey(m.name, m.digest, password, salt, scramIterations)
		if err != nil {
			return nil, err
		}
		keys = append(keys, key)
	}
	return keys, nil
}

func scramKey(name string, digest func() hash.Hash, password string, salt []byte, iterations int) (kernel.ScramKey, error) {
	salted, err := pbkdf2.Key(digest, password, salt, iterations, digest().Size())
	if err != nil {
		return kernel.ScramKey{}, fmt.Errorf("derive a %s key: %w", name, err)
	}
	return keyOfSalted(name, digest, salted, salt, iterations), nil
}

// keyOfSalted derives a key from SaltedPassword (RFC 5802 section 3).
func keyOfSalted(name string, digest func() hash.Hash, salted, salt []byte, iterations int) kernel.ScramKey {
	stored := digest()
	stored.Write(scramMAC(digest, salted, []byte("Client Key")))
	return kernel.ScramKey{
		Mechanism:  name,
		Iterations: iterations,
		Salt:       salt,
		StoredKey:  stored.Sum(nil),
		ServerKey:  scramMAC(digest, salted, []byte("Server Key")),
	}
}

// NewScramKey returns the key for a password that a client has salted itself (KIP-554). It does not
// retain its arguments. Errors: CodeInvalid.
func NewScramKey(mechanism string, iterations int, salt, saltedPassword []byte) (kernel.ScramKey, error) {
	digest := digestOf(mechanism)
	switch {
	case digest == nil:
		return kernel.ScramKey{}, invalidScramKey("the mechanism must be %s or %s", ScramSHA256, ScramSHA512)
	case iterations < scramIterations || iterations > maxScramIterations:
		return kernel.ScramKey{}, invalidScramKey("the iterations must be between %d and %d", scramIterations, maxScramIterations)
	case len(salt) == 0 || len(salt) > maxScramSalt || len(saltedPassword) == 0:
		return kernel.ScramKey{}, invalidScramKey("it needs a salted password, and a salt of 1 to %d bytes", maxScramSalt)
	}
	return keyOfSalted(mechanism, digest, saltedPassword, bytes.Clone(salt), iterations), nil
}

// digestOf returns the hash of a SCRAM mechanism, or nil.
func digestOf(mechanism string) func() hash.Hash {
	for _, d := range scramDigests {
		if d.name == mechanism {
			return d.digest
		}
	}
	return nil
}

// newestKey returns the key that password logins are checked against if the user has no hash.
func newestKey(u *kernel.User) (key kernel.ScramKey, ok bool) {
	if u.Password.Hash != "" || len(u.Scram) == 0 {
		return key, false
	}
	return u.Scram[len(u.Scram)-1], true
}

// Credential returns a secret that changes with the password that the user logs in with. It is
// empty for a user without one.
func Credential(u *kernel.User) string {
	if key, ok := newestKey(u); ok {
		return string(key.StoredKey)
	}
	return u.Password.Hash
}
