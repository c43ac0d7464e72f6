package auth

import (
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/kernel"
)

// The first two are from mosquitto_passwd 2.0.11. The third is a test vector of the reference
// implementation of Argon2, which Mosquitto 2.1 uses.
var mosquittoHashes = map[string]string{
	"$6$XWJP74HkCYWSEz6A$i7uh/nB9/dpRQuBy2dNqI2Rtg8pNWHdbQQHD241W6LYCj0I27t5PHAsJtmgLVSnW6W7Co0Dx6XWHFiCLvY1kcQ==":     "secret",
	"$7$101$wet3oQqNfdyltN9i$3GSoiaa2mJK/SDOg4lr7RgcwgVIzG8HJwDwFbjVG0/zxxf85Muy1kB3gFxXk+i9F4gQiJPiuK3UryDJxG2x2bQ==": "secret",
	"$argon2id$v=19$m=256,t=2,p=1$c29tZXNhbHQ$nf65EOgLrQMR/uIPnA4rEsF5h7TKyQwu9U1bMCHGi/4":                             "password",
}

func TestMosquittoHashesVerify(t *testing.T) {
	v := NewVerifier()
	for text, password := range mosquittoHashes {
		h, err := ParseHash(text, kernel.HashNone)
		if err != nil || FormatHash(h) != text {
			t.Fatalf("ParseHash(%s): got %v, %v, want the same text", text, h, err)
		}

		u := &kernel.User{Name: "u", Password: h}
		for given, want := range map[string]Verdict{password: Right, password + "\x00": Wrong, "other": Wrong} {
			if got, _, err := v.Check(t.Context(), u, given, nil); got != want || err != nil {
				t.Errorf("password %q for %s: got %v, %v, want %v", given, text, got, err, want)
			}
		}
	}
}

func TestMosquittoHashWithExcessiveCostIsRefused(t *testing.T) {
	digest := "$c29tZXNhbHQ$" + strings.Repeat("A", 86)
	for _, head := range []string{
		"$7$0",
		"$7$99999999",
		"$argon2id$v=19$m=4000000,t=1,p=1",
		"$argon2id$v=19$m=64,t=0,p=1",
		"$argon2id$v=19$m=64,t=1,p=0",
		"$5",
	} {
		if _, err := ParseHash(head+digest, HashMosquitto); err == nil {
			t.Errorf("ParseHash(%s...): got no error, want one", head)
		}
	}
}
