package auth

import (
	"encoding/base64"
	"fmt"
	"reflect"
	"testing"

	"github.com/trivium-mq/trivium/kernel"
)

func TestExportedScramKeysBelongToOneHash(t *testing.T) {
	keys, err := ScramKeys("secret")
	if err != nil {
		t.Fatal(err)
	}
	u := &kernel.User{Password: SaltedHash("secret"), Scram: keys}
	exported := ExportScram(u)

	if got, err := exported.KeysFor(u.Password); err != nil || !reflect.DeepEqual(got, keys) {
		t.Errorf("keys for the same hash = %v, %v; want %v", got, err, keys)
	}
	if got, err := exported.KeysFor(SaltedHash("other")); err != nil || got != nil {
		t.Errorf("keys for another hash = %v, %v; want none", got, err)
	}

	exported.Checksum = ""
	if got, err := exported.KeysFor(u.Password); err != nil || got != nil {
		t.Errorf("keys without a checksum = %v, %v; want none", got, err)
	}
}

func TestImportedScramKeysAreValidated(t *testing.T) {
	zeros := func(n int) string { return base64.StdEncoding.EncodeToString(make([]byte, n)) }
	key := func(mechanism string, iterations, salt, stored, server int) string {
		return fmt.Sprintf("%s$%d:%s$%s:%s", mechanism, iterations, zeros(salt), zeros(stored), zeros(server))
	}
	valid := key(ScramSHA256, 4096, 16, 32, 32)
	if _, err := (ExportedScram{
		Keys: []string{valid, key(ScramSHA512, 16384, 64, 64, 64)},
	}).KeysFor(SaltedHash("x")); err != nil {
		t.Errorf("keys at the bounds: got %v, want no error", err)
	}

	for name, keys := range map[string][]string{
		"empty":               {""},
		"unknown mechanism":   {key("SCRAM-SHA-1", 4096, 16, 20, 20)},
		"too few iterations":  {key(ScramSHA256, 4095, 16, 32, 32)},
		"too many iterations": {key(ScramSHA256, 16385, 16, 32, 32)},
		"short salt":          {key(ScramSHA256, 4096, 0, 32, 32)},
		"long salt":           {key(ScramSHA256, 4096, 257, 32, 32)},
		"short stored key":    {key(ScramSHA512, 4096, 16, 32, 64)},
		"long server key":     {key(ScramSHA256, 4096, 16, 32, 33)},
		"not base64":          {valid[:len(valid)-1] + "!"},
		"mechanism twice":     {valid, valid},
	} {
		if _, err := (ExportedScram{Keys: keys}).KeysFor(SaltedHash("x")); kernel.CodeOf(err) != kernel.CodeInvalid {
			t.Errorf("%s: got %v, want CodeInvalid", name, err)
		}
	}
}
