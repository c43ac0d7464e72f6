// Package oidctest is a token issuer for tests. It serves a discovery document, its keys and a token endpoint.
package oidctest

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"maps"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
)

// Audience is the default of the aud claim.
const Audience = "trivium"

// Claims are added to the default claims of a token. A nil value removes a claim.
type Claims map[string]any

// Issuer is a running issuer. It is safe for concurrent use.
type Issuer struct {
	*httptest.Server
	// Down makes every request fail.
	Down atomic.Bool
	// Fetches counts the requests for the keys.
	Fetches atomic.Int64

	t   testing.TB
	mu  sync.Mutex
	key jose.JSONWebKey

	codes sync.Map // authorization code -> authorization
}

// Start starts an issuer on HTTP, which ends with the test.
func Start(t testing.TB) *Issuer { return start(t, httptest.NewServer) }

// StartTLS is Start on HTTPS.
func StartTLS(t testing.TB) *Issuer { return start(t, httptest.NewTLSServer) }

func start(t testing.TB, serve func(http.Handler) *httptest.Server) *Issuer {
	i := &Issuer{t: t}
	i.Rotate()
	i.Server = serve(http.HandlerFunc(i.serve))
	t.Cleanup(i.Close)
	return i
}

func (i *Issuer) serve(w http.ResponseWriter, r *http.Request) {
	switch {
	case i.Down.Load():
		w.WriteHeader(http.StatusBadGateway)
	case r.URL.Path == "/keys":
		i.Fetches.Add(1)
		key := i.signingKey()
		_ = json.NewEncoder(w).Encode(jose.JSONWebKeySet{Keys: []jose.JSONWebKey{key.Public()}})
	case r.URL.Path == "/token":
		i.redeem(w, r)
	default:
		_ = json.NewEncoder(w).Encode(map[string]string{
			"issuer":   i.URL,
			"jwks_uri": i.URL + "/keys",
			"authorization_endpoint": i.URL +
				"/authorize",
			"token_endpoint": i.URL + "/token",
		})
	}
}

func (i *Issuer) must(err error) {
	if err != nil {
		i.t.Fatal(err)
	}
}

func (i *Issuer) newKey(id string) jose.JSONWebKey {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	i.must(err)
	return jose.JSONWebKey{Key: key, KeyID: id}
}

// Rotate replaces the issuer's only key.
func (i *Issuer) Rotate() {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.key = i.newKey(rand.Text())
}

func (i *Issuer) signingKey() jose.JSONWebKey {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.key
}

// PublicKey returns the public key in PEM.
func (i *Issuer) PublicKey() []byte {
	key := i.signingKey()
	der, err := x509.MarshalPKIXPublicKey(key.Public().Key)
	i.must(err)
	return pem.EncodeToMemory(&pem.Block{Type: "PUBLIC KEY", Bytes: der})
}

// Token returns a token. By default it is for alice and valid for an hour.
func (i *Issuer) Token(c Claims) string { return i.sign(jose.ES256, i.signingKey(), i.payload(c)) }

func (i *Issuer) payload(sets ...Claims) []byte {
	all := Claims{"iss": i.URL, "aud": Audience, "sub": "alice", "exp": time.Now().Add(time.Hour).Unix()}
	for _, c := range sets {
		maps.Copy(all, c)
	}
	maps.DeleteFunc(all, func(_ string, value any) bool { return value == nil })
	payload, err := json.Marshal(all)
	i.must(err)
	return payload
}

func (i *Issuer) sign(algorithm jose.SignatureAlgorithm, key jose.JSONWebKey, payload []byte) string {
	signer, err := jose.NewSigner(jose.SigningKey{Algorithm: algorithm, Key: key}, nil)
	i.must(err)
	signed, err := signer.Sign(payload)
	i.must(err)
	token, err := signed.CompactSerialize()
	i.must(err)
	return token
}

// BadTokens returns tokens that must be refused, by their defect. Each differs from Token(c) only in that.
func (i *Issuer) BadTokens(c Claims) map[string]string {
	key := i.signingKey()
	with := func(defect Claims) string { return i.sign(jose.ES256, key, i.payload(c, defect)) }
	encode := base64.RawURLEncoding.EncodeToString
	return map[string]string{
		"alg none":             encode([]byte(`{"alg":"none"}`)) + "." + encode(i.payload(c)) + ".",
		"HMAC with public key": i.sign(jose.HS256, jose.JSONWebKey{Key: i.PublicKey(), KeyID: key.KeyID}, i.payload(c)),
		"wrong signature":      i.sign(jose.ES256, i.newKey(key.KeyID), i.payload(c)),
		"unknown key ID":       i.sign(jose.ES256, i.newKey("other"), i.payload(c)),
		"wrong issuer":         with(Claims{"iss": i.URL + "/other"}),
		"wrong audience":       with(Claims{"aud": []string{"other"}}),
		"no audience":          with(Claims{"aud": nil}),
		"expired":              with(Claims{"exp": time.Now().Add(-time.Second).Unix()}),
		"no expiry":            with(Claims{"exp": nil}),
		"not yet valid":        with(Claims{"nbf": time.Now().Add(30 * time.Minute).Unix()}),
		"no subject":           with(Claims{"sub": nil}),
		"oversized":            with(Claims{"padding": strings.Repeat("x", 13<<10)}),
	}
}
