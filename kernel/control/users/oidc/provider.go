package oidc

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/go-jose/go-jose/v4"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/storage/background"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

const (
	// fetchGap is the least time between two fetches, however many tokens have unknown keys.
	fetchGap = time.Second
	// retryInterval replaces Config.Refresh after a failed fetch, if it is shorter.
	retryInterval = 10 * time.Second
	// requestTimeout bounds one request to the provider.
	requestTimeout = 5 * time.Second
	// maxResponse is the size of the provider's largest response in bytes.
	maxResponse = 1 << 20
	// maxConnections limits the connections to one host of the provider.
	maxConnections = 16
)

// metadata is a discovery document (OpenID Connect Discovery 1.0 section 3).
type metadata struct {
	Issuer                string `json:"issuer"`
	KeysURL               string `json:"jwks_uri"`
	AuthorizationEndpoint string `json:"authorization_endpoint"`
	TokenEndpoint         string `json:"token_endpoint"`
	// ClientAuthMethods are the ways to send a client secret. Empty means in a header.
	ClientAuthMethods []string `json:"token_endpoint_auth_methods_supported"`
	// SendsIssuer is true if authorization responses have the iss parameter (RFC 9207).
	SendsIssuer bool `json:"authorization_response_iss_parameter_supported"`
}

// published is what was last fetched from a provider. It is immutable.
type published struct {
	metadata
	keys    []jose.JSONWebKey
	expires time.Time // zero unless an earlier process has fetched the keys
}

// fetch is one attempt to fetch metadata and keys.
type fetch struct {
	done chan struct{}
	err  error // set before done is closed
}

// provider caches the metadata and keys of an issuer. Only run sends requests for them. What it
// fetched stays valid until a later fetch succeeds.
type provider struct {
	cfg      Config
	client   *http.Client
	gap      time.Duration
	latest   atomic.Pointer[published]
	failures atomic.Uint64
	wanted   chan struct{} // holds a value while someone waits for next
	saved    savedKeys     // what run has last written

	mu   sync.Mutex
	next *fetch // has not started yet
}

func newProvider(cfg Config) *provider {
	transport := http.DefaultTransport.(*http.Transport).Clone()
	transport.TLSClientConfig = &tls.Config{RootCAs: cfg.Roots, MinVersion: tls.VersionTLS12}
	transport.MaxConnsPerHost = maxConnections
	p := &provider{
		cfg:    cfg,
		client: &http.Client{Transport: secureTransport{transport}, Timeout: requestTimeout},
		gap:    fetchGap,
		wanted: make(chan struct{}, 1),
		next:   &fetch{done: make(chan struct{})},
	}
	p.latest.Store(&published{})
	p.restoreKeys()
	return p
}

func (p *provider) current() *published {
	latest := p.latest.Load()
	if !latest.expires.IsZero() && time.Now().After(latest.expires) {
		return &published{}
	}
	return latest
}

// awaitFetch waits for a fetch that starts after the call, and so sees every key that has signed
// a token by now. Errors: CodeUnavailable.
func (p *provider) awaitFetch(ctx context.Context) error {
	p.mu.Lock()
	f := p.next
	wakeup.Signal(p.wanted)
	p.mu.Unlock()

	select {
	case <-f.done:
		if f.err == nil {
			return nil
		}
	case <-ctx.Done():
	}
	return p.unavailable()
}

func (p *provider) unavailable() error {
	return kernel.NewError(kernel.CodeUnavailable, "cannot verify the login: the identity provider of '%s' is not available",
		p.cfg.Name)
}

var refreshTask = background.Task{
	Name:     "key_refresh",
	Title:    "The keys of an identity provider cannot be fetched",
	Patience: background.Retried,
	Advice:   "Only tokens that are signed with cached keys are accepted. Check that the provider runs, and that the node can reach it.",
}

func (p *provider) run(ctx context.Context) {
	if len(p.cfg.Keys) > 0 && p.cfg.Client.ID == "" {
		return
	}
	defer p.client.CloseIdleConnections()

	tasks := p.cfg.Tasks.Reporter(ctx, background.Object{Type: "authenticator", Name: p.cfg.Name})
	failing := false
	for {
		f := p.start()
		f.err = p.update(ctx)
		close(f.done)
		if ctx.Err() != nil {
			return
		}

		tasks.Report(refreshTask, f.err)
		interval := p.cfg.Refresh
		if f.err != nil {
			p.failures.Add(1)
			interval = min(interval, retryInterval)
		}
		if failing != (f.err != nil) {
			failing = !failing
			p.logChange(f.err)
		}
		if !sleep(ctx, p.gap, nil) || !sleep(ctx, interval-p.gap, p.wanted) {
			return
		}
	}
}

func (p *provider) logChange(err error) {
	if err == nil {
		p.cfg.Log.Info().Str("issuer", p.cfg.URL).Msg("the identity provider is available again")
		return
	}
	p.cfg.Log.Warn().Err(err).Str("issuer", p.cfg.URL).Int("cached_keys", len(p.current().keys)).
		Msg("failed to fetch the keys of the identity provider; only tokens signed with cached keys are accepted")
}

// start begins the fetch that callers of awaitFetch have been waiting for. Later callers wait for the next fetch.
func (p *provider) start() *fetch {
	p.mu.Lock()
	defer p.mu.Unlock()
	select {
	case <-p.wanted:
	default:
	}
	f := p.next
	p.next = &fetch{done: make(chan struct{})}
	return f
}

// sleep waits for d or a value from wake. It returns false if ctx ends first.
func sleep(ctx context.Context, d time.Duration, wake <-chan struct{}) bool {
	select {
	case <-time.After(d):
	case <-wake:
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}

func (p *provider) update(ctx context.Context) (err error) {
	var next published
	if p.cfg.KeysURL == "" || p.cfg.Client.ID != "" {
		if next.metadata, err = p.discover(ctx); err != nil {
			return err
		}
	}

	if len(p.cfg.Keys) == 0 {
		text, err := p.get(ctx, cmp.Or(p.cfg.KeysURL, next.KeysURL))
		if err != nil {
			return err
		}
		if next.keys, err = parseKeySet(text); err != nil {
			return err
		}
		p.saveKeys(text)
	}
	p.latest.Store(&next)
	return nil
}

func (p *provider) discover(ctx context.Context) (metadata, error) {
	var m metadata
	text, err := p.get(ctx, strings.TrimSuffix(p.cfg.URL, "/")+"/.well-known/openid-configuration")
	if err != nil {
		return m, err
	}
	if err := json.Unmarshal(text, &m); err != nil {
		return m, fmt.Errorf("decode the discovery document: %w", err)
	}
	if m.Issuer != p.cfg.URL {
		return m, fmt.Errorf("the discovery document is for the issuer %.200q", m.Issuer)
	}
	return m, nil
}

func (p *provider) get(ctx context.Context, address string) ([]byte, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, address, nil)
	if err != nil {
		return nil, err
	}

	resp, err := p.client.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()

	if resp.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("GET %s: status %d", address, resp.StatusCode)
	}
	text, err := io.ReadAll(http.MaxBytesReader(nil, resp.Body, maxResponse))
	if err != nil {
		return nil, fmt.Errorf("GET %s: read up to %s: %w", address, humanize.IBytes(maxResponse), err)
	}
	return text, nil
}

// CheckURL returns an error unless address uses HTTPS, or HTTP to this machine.
func CheckURL(address string) error {
	u, err := url.Parse(address)
	if err != nil || u.Host == "" {
		return fmt.Errorf("%.200q is not a URL", address)
	}
	ip, _ := netip.ParseAddr(u.Hostname())
	if u.Scheme == "https" || (u.Scheme == "http" && (ip.IsLoopback() || u.Hostname() == "localhost")) {
		return nil
	}
	return errors.New("the URL must use https, unless its host is localhost or a loopback address")
}

// secureTransport applies CheckURL to each request, including redirects and the addresses in a
// discovery document.
type secureTransport struct{ *http.Transport }

// RoundTrip implements http.RoundTripper.
func (t secureTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	if err := CheckURL(req.URL.String()); err != nil {
		return nil, err
	}
	return t.Transport.RoundTrip(req)
}
