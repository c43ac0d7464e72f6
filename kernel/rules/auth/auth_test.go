package auth

import (
	"encoding/base64"
	"os"
	"strings"
	"testing"

	"golang.org/x/crypto/bcrypt"

	"github.com/trivium-mq/trivium/kernel"
)

func TestMain(m *testing.M) {
	bcryptCost = bcrypt.MinCost
	os.Exit(m.Run())
}

// The hashes of RabbitMQ's documentation ("Computing Password Hash": salt
// 908D C60A, password test12) and one of each other kind.
func TestPasswords(t *testing.T) {
	rabbit := "kI3GCqW5JLMJa4iX1lo7X4D6XbYqlLgxIs30+P6tENUV2POR"
	made, err := HashPassword("s3cret")
	if err != nil {
		t.Fatal(err)
	}
	long := strings.Repeat("x", 100)
	longHash, err := HashPassword(long)
	if err != nil {
		t.Fatal(err)
	}
	parse := func(text string) kernel.PasswordHash {
		h, err := ParseHash(text, kernel.HashNone)
		if err != nil {
			t.Fatal(err)
		}
		if again := FormatHash(h); again != text {
			t.Errorf("%q is written as %q", text, again)
		}
		return h
	}

	for _, tc := range []struct {
		hash     kernel.PasswordHash
		password string
		want     bool
	}{
		{parse(rabbit), "test12", true},
		{parse(rabbit), "test13", false},
		{parse(rabbit), "", false},
		{made, "s3cret", true},
		{made, "S3cret", false},
		{parse(made.Hash), "s3cret", true},
		{longHash, long, true},
		{longHash, long[:99], false},
		{longHash, long[:99] + "y", false},
		{SaltedHash("guest"), "guest", true},
		{SaltedHash("guest"), "Guest", false},
		{kernel.PasswordHash{}, "", false},
		{kernel.PasswordHash{}, "x", false},
		{kernel.PasswordHash{Algorithm: kernel.HashSHA256, Hash: "1234"}, "x", false},
	} {
		if got := CheckPassword(tc.hash, tc.password); got != tc.want {
			t.Errorf("%s: %q is %v, want %v", tc.hash.Algorithm, tc.password, got, tc.want)
		}
	}

	for algorithm, size := range map[kernel.HashAlgorithm]int{kernel.HashSHA256: 36, kernel.HashSHA512: 68, kernel.HashMD5: 20} {
		if h := parse(base64.StdEncoding.EncodeToString(make([]byte, size))); h.Algorithm != algorithm {
			t.Errorf("%d bytes are %s, want %s", size, h.Algorithm, algorithm)
		}
	}

	for _, bad := range []string{"", "xyz!", "$2a$10$short", base64.StdEncoding.EncodeToString(make([]byte, 30)),
		"$2a$31$N9qo8uLOickgx2ZMRZoMyeIjZAgcfl7p92ldGxad68LJZdL17lhWy"} {
		if _, err := ParseHash(bad, kernel.HashNone); kernel.CodeOf(err) != kernel.CodeInvalid {
			t.Errorf("hash %q: %v", bad, err)
		}
	}

	if _, err := HashPassword(""); kernel.CodeOf(err) != kernel.CodeInvalid {
		t.Errorf("an empty password: %v", err)
	}
}

func TestScramKeys(t *testing.T) {
	keys, err := ScramKeys("pencil")
	if err != nil || len(keys) != 2 {
		t.Fatal(keys, err)
	}
	for i, size := range []int{32, 64} {
		if k := keys[i]; len(k.StoredKey) != size || len(k.ServerKey) != size || k.Iterations < 4096 || len(k.Salt) < 16 {
			t.Errorf("%s: %d, %d bytes, %d iterations", k.Mechanism, len(k.StoredKey), len(k.ServerKey), k.Iterations)
		}
	}
}
