package oidc

import (
	"path/filepath"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/users/oidc/oidctest"
	"github.com/trivium-mq/trivium/storage/statefile"
	"github.com/trivium-mq/trivium/storage/vfs"
)

// saveKeysOf returns a file in which an earlier process has saved the keys of p at that time.
func saveKeysOf(t *testing.T, p *oidctest.Issuer, fetched time.Time) func(*Config) {
	first := filepath.Join(t.TempDir(), "keys.json")
	wantAccepted(t, startIssuer(t, p.URL, func(c *Config) { c.SavedKeys = first }), "before the restart", p.Token(nil))
	saved, _, err := readSavedKeys(first)
	if err != nil {
		t.Fatal(err)
	}

	saved.Fetched = fetched
	second := filepath.Join(t.TempDir(), "keys.json")
	if err := statefile.Write(vfs.OS(), second, saved); err != nil {
		t.Fatal(err)
	}
	return func(c *Config) { c.SavedKeys = second }
}

func TestSavedKeysAreUsedUntilTheProviderAnswers(t *testing.T) {
	p := oidctest.Start(t)
	saved := saveKeysOf(t, p, time.Now().Add(-23*time.Hour))
	old := p.Token(nil)
	p.Down.Store(true)
	p.Rotate()

	i := startIssuer(t, p.URL, saved)
	wantAccepted(t, i, "while the provider is down", old)
	p.Down.Store(false)
	wantAccepted(t, i, "the new key", p.Token(nil))
	wantCode(t, "the withdrawn key", authenticate(i, old), kernel.CodeAccessRefused)

	p.Down.Store(true)
	wantCode(t, "the withdrawn key after another restart",
		authenticate(startIssuer(t, p.URL, saved), old), kernel.CodeUnavailable)
}

func TestSavedKeysAreNotUsedWhenInDoubt(t *testing.T) {
	for name, tc := range map[string]struct {
		age     time.Duration
		keysURL string
	}{"older than a day": {age: 25 * time.Hour}, "from the future": {age: -time.Hour}, "another address": {keysURL: "/other"}} {
		p := oidctest.Start(t)
		saved := saveKeysOf(t, p, time.Now().Add(-tc.age))
		p.Down.Store(true)

		i := startIssuer(t, p.URL, saved, func(c *Config) {
			if tc.keysURL != "" {
				c.KeysURL = p.URL + tc.keysURL
			}
		})
		wantCode(t, name, authenticate(i, p.Token(nil)), kernel.CodeUnavailable)
	}
}

func TestSavedKeysExpireDuringAnOutage(t *testing.T) {
	p := oidctest.Start(t)
	saved := saveKeysOf(t, p, time.Now().Add(time.Second-savedKeysLifetime))
	p.Down.Store(true)

	i := startIssuer(t, p.URL, saved)
	wait.Equal(t, "code of a login", kernel.CodeUnavailable, func() kernel.Code {
		return kernel.CodeOf(authenticate(i, p.Token(nil)))
	})
}
