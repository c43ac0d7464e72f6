package oidc

import (
	"bytes"
	"context"
	"crypto/x509"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/users/oidc/oidctest"
	"github.com/trivium-mq/trivium/kernel/rules/auth"
)

const testGap = 20 * time.Millisecond

// startIssuer runs an Issuer for the provider at url.
func startIssuer(t *testing.T, url string, change ...func(*Config)) *Issuer {
	cfg := Config{Name: "test", URL: url, Audience: oidctest.Audience, Refresh: time.Hour, Claims: ClaimMapping{Name: "sub"}}
	for _, fn := range change {
		fn(&cfg)
	}
	i := NewIssuer(cfg)
	i.provider.gap = testGap
	i.provider.client.Timeout = time.Minute
	var running sync.WaitGroup
	running.Go(func() { i.Run(t.Context()) })
	t.Cleanup(running.Wait)
	return i
}

func authenticate(i *Issuer, token string) error {
	_, err := i.Authenticate(context.Background(), &auth.Credentials{Token: token})
	return err
}

func wantAccepted(t *testing.T, i *Issuer, what, token string) {
	t.Helper()
	if err := authenticate(i, token); err != nil {
		t.Errorf("%s: got %v, want it accepted", what, err)
	}
}

func wantCode(t *testing.T, what string, err error, want kernel.Code) {
	t.Helper()
	if err == nil || kernel.CodeOf(err) != want {
		t.Errorf("%s: got %v, want code %v", what, err, want)
	}
}

func TestBadTokensAreRefused(t *testing.T) {
	p := oidctest.Start(t)
	keys, err := ParseKeys(p.PublicKey())
	if err != nil {
		t.Fatal(err)
	}
	static := startIssuer(t, p.URL, func(c *Config) { c.Keys = keys })

	wantAccepted(t, static, "static key", p.Token(nil))
	if n := p.Fetches.Load(); n != 0 {
		t.Errorf("fetches with a static key: got %d, want 0", n)
	}

	for _, i := range []*Issuer{static, startIssuer(t, p.URL)} {
		wantAccepted(t, i, "several audiences", p.Token(oidctest.Claims{"aud": []string{"other", oidctest.Audience}}))
		wantAccepted(t, i, "issuer's clock ahead", p.Token(oidctest.Claims{"nbf": time.Now().Unix() + 30}))
		for defect, token := range p.BadTokens(nil) {
			wantCode(t, defect, authenticate(i, token), kernel.CodeAccessRefused)
		}
	}
}

func TestIssuerClaimsOnlyItsOwnTokens(t *testing.T) {
	p := oidctest.Start(t)
	i := startIssuer(t, p.URL)
	for password, want := range map[string]string{
		p.Token(nil):                             "alice",
		p.Token(oidctest.Claims{"iss": "other"}): "",
		"eye.of.newt":                            "",
		"":                                       "",
	} {
		if name, ok := i.Claim(&auth.Credentials{Password: password}); name != want || ok != (want != "") {
			t.Errorf("Claim(%q): got %q, %t; want %q", password, name, ok, want)
		}
	}
}

func TestRotationAddsAndRemovesKeys(t *testing.T) {
	p := oidctest.Start(t)
	i := startIssuer(t, p.URL)
	old := p.Token(nil)
	wantAccepted(t, i, "first key", old)
	p.Rotate()
	wantAccepted(t, i, "new key", p.Token(nil))
	wantCode(t, "removed key", authenticate(i, old), kernel.CodeAccessRefused)
}

func TestRefreshRemovesKeysWithoutNewTokens(t *testing.T) {
	p := oidctest.Start(t)
	i := startIssuer(t, p.URL, func(c *Config) { c.Refresh = testGap })
	old := p.Token(nil)
	wantAccepted(t, i, "first key", old)
	p.Rotate()
	for tick := time.Tick(testGap); authenticate(i, old) == nil; {
		<-tick
	}
}

func TestCachedKeysWorkWhileTheProviderIsDown(t *testing.T) {
	p := oidctest.Start(t)
	p.Down.Store(true)
	i := startIssuer(t, p.URL)
	old := p.Token(nil)
	wantCode(t, "down from the start", authenticate(i, old), kernel.CodeUnavailable)

	p.Down.Store(false)
	wantAccepted(t, i, "after the provider has started", old)
	p.Down.Store(true)
	p.Rotate()
	wantCode(t, "new key while down", authenticate(i, p.Token(nil)), kernel.CodeUnavailable)
	wantAccepted(t, i, "cached key while down", old)
}

func TestUnknownKeysShareFetches(t *testing.T) {
	p := oidctest.Start(t)
	token := p.BadTokens(nil)["unknown key ID"]
	start := time.Now()
	i := startIssuer(t, p.URL)
	var logins sync.WaitGroup
	for range 200 {
		logins.Go(func() { wantCode(t, "unknown key", authenticate(i, token), kernel.CodeAccessRefused) })
	}
	logins.Wait()

	if got, most := p.Fetches.Load(), int64(time.Since(start)/testGap)+1; got > most {
		t.Errorf("fetches: got %d, want at most %d", got, most)
	}
}

func TestProviderCertificateIsVerified(t *testing.T) {
	p := oidctest.StartTLS(t)
	wantCode(t, "system roots", authenticate(startIssuer(t, p.URL), p.Token(nil)), kernel.CodeUnavailable)
	roots := x509.NewCertPool()
	roots.AddCert(p.Certificate())
	wantAccepted(t, startIssuer(t, p.URL, func(c *Config) { c.Roots = roots }), "own CA", p.Token(nil))
}

func TestUnsafeKeySetsAreNotUsed(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/large":
			_, _ = w.Write(append(bytes.Repeat([]byte(" "), maxResponse), `{"keys":[]}`...))
		case "/redirect":
			http.Redirect(w, r, "http://example.com/keys", http.StatusFound)
		default:
			_, _ = w.Write([]byte(`{"issuer":"https://example.com"}`))
		}
	}))
	defer server.Close()
	for keysURL, want := range map[string]string{
		server.URL + "/large":    "too large",
		server.URL + "/redirect": "must use https",
		server.URL +
			"/other": "no member",
		"": "is for the issuer",
	} {
		err := newProvider(Config{URL: server.URL, KeysURL: keysURL}).update(t.Context())
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("keys from %q: got %v, want an error with %q", keysURL, err, want)
		}
	}
}

func TestSharedSecretIsNoStaticKey(t *testing.T) {
	if keys, err := ParseKeys([]byte(`{"keys":[{"kty":"oct","k":"c2VjcmV0"}]}`)); err == nil {
		t.Errorf("got %d keys, want an error", len(keys))
	}
}

func TestBrowserLoginIsBoundToItsFlow(t *testing.T) {
	p := oidctest.Start(t)
	i := startIssuer(t, p.URL, func(c *Config) { c.Client.ID = "console" })

	mine := Flow{Secret: "mine", RedirectURI: "https://mq.example.com/"}
	theirs := Flow{Secret: "theirs", RedirectURI: mine.RedirectURI}
	authorize := func(f Flow, access, id oidctest.Claims) Callback {
		address, err := i.AuthorizationURL(t.Context(), f)
		if err != nil {
			t.Fatal(err)
		}
		code, state := p.Authorize(address, access, id)
		return Callback{Code: code, State: state}
	}

	good := authorize(mine, oidctest.Claims{}, nil)
	token, err := i.Exchange(t.Context(), mine, good)
	if err != nil {
		t.Fatal(err)
	}
	wantAccepted(t, i, "access token", token)

	token, err = i.Exchange(t.Context(), mine, authorize(mine, nil, nil))
	if c, ok := i.peek(token); err != nil || !ok || c.text("nonce") == "" {
		t.Errorf("opaque access token: got %q, %v; want the ID token", token, err)
	}

	for name, answer := range map[string]Callback{
		"used code":                   good,
		"state of another browser":    {Code: authorize(mine, nil, nil).Code, State: authorize(theirs, nil, nil).State},
		"code of another browser":     {Code: authorize(theirs, nil, nil).Code, State: good.State},
		"answer of another issuer":    {Code: authorize(mine, nil, nil).Code, State: good.State, Issuer: "https://example.com"},
		"wrong nonce":                 authorize(mine, nil, oidctest.Claims{"nonce": "other"}),
		"ID token for another client": authorize(mine, nil, oidctest.Claims{"aud": "other"}),
	} {
		_, err := i.Exchange(t.Context(), mine, answer)
		wantCode(t, name, err, kernel.CodeAccessRefused)
	}
}

func TestTokenWithoutIssueTimePrecedesEveryRevocation(t *testing.T) {
	p := oidctest.Start(t)
	claims, err := startIssuer(t, p.URL).Authenticate(t.Context(), &auth.Credentials{Token: p.Token(nil)})
	if err != nil || !claims.Issued.Equal(time.Unix(0, 0)) {
		t.Errorf("got claims %+v and error %v, want an issue time of 1970", claims, err)
	}
}
