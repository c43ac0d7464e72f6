package harness

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/ports"
)

// Provider is npm's oidc-provider; see integration/support/clients/oidc_provider.js for its clients and users.
type Provider struct {
	URL string
	t   testing.TB
}

// NewProvider returns a provider that has a URL but does not run yet.
func NewProvider(t testing.TB) *Provider {
	t.Helper()
	NeedNode(t, "oidc-provider")
	address, err := ports.Reserve()
	Must(t, err)
	return &Provider{URL: "http://" + address, t: t}
}

// Start runs the provider until the test ends. consoles are the redirect URIs of the web console.
func (p *Provider) Start(consoles ...string) {
	p.t.Helper()
	process := &Process{
		Argv:  append([]string{"node", filepath.Join(clientsDir(p.t), "oidc_provider.js"), p.URL}, consoles...),
		Ready: Healthy(strings.TrimPrefix(p.URL, "http://"), "/jwks"),
	}
	process.KillOnCleanup(p.t)
	Must(p.t, process.Start())
}

// Token returns an access token of the client "orders".
func (p *Provider) Token(scope string, lifetime time.Duration) (string, error) {
	form := url.Values{
		"grant_type":    {"client_credentials"},
		"client_id":     {"orders"},
		"client_secret": {"orders-secret"},
		"scope":         {scope},
		"lifetime":      {fmt.Sprint(int(lifetime.Seconds()))},
	}
	api := API{URL: p.URL}.With("Content-Type", "application/x-www-form-urlencoded")
	response, err := api.Try(http.MethodPost, "/token", form.Encode())
	if err != nil {
		return "", err
	}
	var body map[string]any
	err = json.Unmarshal([]byte(response), &body)
	token, ok := body["access_token"].(string)
	if !ok {
		return "", fmt.Errorf("no token in the response %v (%v)", body, err)
	}
	return token, nil
}

// Rotate replaces the provider's only signing key.
func (p *Provider) Rotate() {
	p.t.Helper()
	API{URL: p.URL}.Must(p.t, http.MethodPost, "/rotate", nil)
}
