package oidc

import (
	"bytes"
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"time"

	"github.com/go-jose/go-jose/v4"

	"github.com/trivium-mq/trivium/storage/statefile"
	"github.com/trivium-mq/trivium/storage/vfs"
)

const (
	// savedKeysLifetime is how long after their fetch saved keys may be used. It bounds the time for which
	// a node that cannot reach the provider accepts a key that the provider has withdrawn.
	savedKeysLifetime = 24 * time.Hour
	// saveInterval is the least time between two writes of the same keys. Tokens with unknown keys can cause
	// a fetch every second.
	saveInterval = 10 * time.Minute
)

// savedKeys is the content of Config.SavedKeys. docs/internals/formats/catalog.md describes it.
type savedKeys struct {
	Issuer  string          `json:"issuer"`
	KeysURL string          `json:"jwks_url,omitempty"` // Config.KeysURL
	Fetched time.Time       `json:"fetched"`
	KeySet  json.RawMessage `json:"key_set"`
}

// restoreKeys makes the saved keys current, unless they are too old, or were fetched for another issuer or key URL.
func (p *provider) restoreKeys() {
	if p.cfg.SavedKeys == "" || len(p.cfg.Keys) > 0 {
		return
	}

	saved, keys, err := readSavedKeys(p.cfg.SavedKeys)
	if err != nil {
		if !errors.Is(err, fs.ErrNotExist) {
			p.cfg.Log.Warn().Err(err).Str("file", p.cfg.SavedKeys).
				Msg("failed to read the saved keys of an issuer; its tokens need an answer from the provider")
		}
		return
	}

	age := time.Since(saved.Fetched)
	sameProvider := saved.Issuer == p.cfg.URL && saved.KeysURL == p.cfg.KeysURL
	if sameProvider && age > -clockSkew && age < savedKeysLifetime {
		p.latest.Store(&published{keys: keys, expires: saved.Fetched.Add(savedKeysLifetime)})
	}
}

func readSavedKeys(path string) (saved savedKeys, keys []jose.JSONWebKey, err error) {
	if err := statefile.Read(vfs.OS(), path, &saved); err != nil {
		return saved, nil, err
	}
	keys, err = parseKeySet(saved.KeySet)
	return saved, keys, err
}

// saveKeys writes a key set that has just been fetched. If that fails, it removes the file, which may hold
// a withdrawn key.
func (p *provider) saveKeys(keySet []byte) {
	isSaved := bytes.Equal(keySet, p.saved.KeySet) && time.Since(p.saved.Fetched) < saveInterval
	if p.cfg.SavedKeys == "" || isSaved {
		return
	}

	p.saved = savedKeys{Issuer: p.cfg.URL, KeysURL: p.cfg.KeysURL, Fetched: time.Now(), KeySet: keySet}
	if err := statefile.Write(vfs.OS(), p.cfg.SavedKeys, p.saved); err != nil {
		p.cfg.Log.Warn().Err(errors.Join(err, os.Remove(p.cfg.SavedKeys))).Str("file", p.cfg.SavedKeys).
			Msg("failed to save the keys of an issuer; after a restart its tokens need an answer from the provider")
	}
}
