// Package httpauth authenticates and authorizes clients with a web service that implements the
// protocol of RabbitMQ's rabbitmq_auth_backend_http plugin. It fails closed.
package httpauth

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"net/url"
	"strings"
	"sync/atomic"
	"time"

	lru "github.com/hashicorp/golang-lru"
	"github.com/rs/zerolog"
	"golang.org/x/sync/singleflight"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/access"
	"github.com/trivium-mq/trivium/kernel/rules/auth"
)

const (
	// maxRequests limits the concurrent requests. Logins take at most maxLogins of them, so that the clients
	// that are connected still get their permissions while others try passwords.
	maxRequests = 128
	maxLogins   = 96
	// maxAnswer is the longest response body in bytes.
	maxAnswer = 1024
	// A shared caller is one that works for many clients, and so must not block for long. It waits at most sharedWait
	// for an answer. After such a timeout, no shared caller waits at all for the next sharedRest.
	sharedWait = time.Second
	sharedRest = 10 * time.Second
	// maxBackground limits the requests for such callers.
	maxBackground = 32
	// failureRest is how long everything is denied to a user after a failed request. Otherwise a failed check could be
	// followed by a related check that the cache allows. That mix would look like a deliberate restriction and could
	// narrow a stored subscription.
	failureRest = time.Second
)

// Config configures a Backend.
type Config struct {
	// The URLs of the four kinds of requests.
	UserURL, VHostURL, ResourceURL, TopicURL string

	UseGet       bool           // send the parameters in the URL instead of a form
	Roots        *x509.CertPool // for HTTPS; nil means the system's
	Timeout      time.Duration  // of a request, from when it is sent
	CacheTTL     time.Duration
	CacheEntries int // at least 1; an entry takes about 250 bytes
	Log          zerolog.Logger
}

// Backend implements auth.Authenticator and access.Authorizer. It is safe for concurrent use.
type Backend struct {
	ctx    context.Context
	cfg    Config
	client *http.Client
	log    zerolog.Logger // sampled

	salt       string     // random, so that the cache reveals no password
	answers    *lru.Cache // by digest; expired ones stay until they are evicted
	failures   *lru.Cache // the time of a user's last failed request
	calls      singleflight.Group
	background chan struct{} // slots
	restUntil  atomic.Int64  // Unix nanoseconds; see sharedRest

	logins   *auth.Turns[netip.Addr]
	requests *auth.Turns[string]       // by user
	answered atomic.Pointer[time.Time] // when the service last responded; never nil
}

// digest identifies a request.
type digest [sha256.Size]byte

type answer struct {
	allowed bool
	tags    string // the text after "allow"
	expires time.Time
}

// New returns a backend that makes requests until ctx ends.
func New(ctx context.Context, cfg Config) (*Backend, error) {
	answers, err := lru.New(cfg.CacheEntries)
	if err != nil {
		return nil, fmt.Errorf("create the cache: %w", err)
	}

	failures, _ := lru.New(cfg.CacheEntries) // as above
	transport := &http.Transport{
		TLSClientConfig:        &tls.Config{RootCAs: cfg.Roots, MinVersion: tls.VersionTLS12},
		MaxIdleConnsPerHost:    maxRequests,
		IdleConnTimeout:        30 * time.Second,
		MaxResponseHeaderBytes: 64 << 10,
	}
	context.AfterFunc(ctx, transport.CloseIdleConnections)
	b := &Backend{
		logins:   auth.NewTurns[netip.Addr](maxLogins),
		requests: auth.NewTurns[string](maxRequests),
		ctx:      ctx,
		cfg:      cfg,
		salt:     rand.Text(),
		answers:  answers,
		failures: failures,
		background: make(chan struct{},
			maxBackground),
		log: cfg.Log.Sample(&zerolog.BurstSampler{Burst: 10, Period: time.Minute}),
		client: &http.Client{
			Transport: transport,
			Timeout:   cfg.Timeout,
			// A redirect would pass the password on.
			CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
		},
	}
	b.answered.Store(new(time.Now()))
	return b, nil
}

// Claim implements auth.Authenticator. It claims every user name with a password.
func (b *Backend) Claim(c *auth.Credentials) (name string, ok bool) {
	return c.User, c.Password != "" && c.Token == "" && len(c.Chains) == 0 && kernel.CheckName("user", c.User) == nil
}

// Authenticate implements auth.Authenticator.
func (b *Backend) Authenticate(ctx context.Context, c *auth.Credentials) (*auth.Claims, error) {
	if err := auth.ValidatePassword(c.Password); err != nil {
		return nil, err
	}

	r := b.newRequest(b.cfg.UserURL, url.Values{"username": {c.User}, "password": {c.Password}})
	a, _ := b.cached(r)
	if !a.allowed || time.Now().After(a.expires) {
		var err error
		if a, err = b.sendLogin(ctx, r, auth.ClientAddr(c.Remote)); err != nil {
			return nil, loginFailure(err)
		}
		if !a.allowed { // not cached, so that guesses evict nothing
			return nil, errors.New("the authentication service denied the login")
		}
		b.answers.Add(r.digest, a)
	}

	return &auth.Claims{Name: c.User, Tags: strings.Fields(a.tags)}, nil
}

// loginFailure returns the error of a login about which the service has not decided.
func loginFailure(cause error) error {
	if errors.Is(cause, auth.ErrAbandoned) {
		return fmt.Errorf("%w: %w", kernel.NewError(kernel.CodeUnavailable, "login canceled"), cause)
	}
	return kernel.NewError(kernel.CodeUnavailable, "%v", cause)
}

var errNoAnswer = errors.New("the authentication service has not answered")

// Decide implements access.Authorizer. A shared caller gets the last answer, however old, while a new
// one is fetched.
func (b *Backend) Decide(q access.Question, shared bool) (allowed bool, err error) {
	failed, ok := b.failures.Peek(q.User)
	if ok && !shared && time.Since(failed.(time.Time)) < failureRest {
		return false, errNoAnswer
	}

	r := b.requestFor(&q)
	last, known := b.cached(r)
	switch {
	case known && time.Now().Before(last.expires):
		return last.allowed, nil
	case !shared:
		allowed, err := b.fetch(r)
		if err != nil {
			b.failures.Add(q.User, time.Now())
		}
		return allowed, err
	}

	result := b.fetchInBackground(r)
	if known {
		return last.allowed, nil
	}
	if result == nil || time.Now().UnixNano() < b.restUntil.Load() {
		return false, errNoAnswer
	}

	select {
	case d := <-result:
		return d.allowed, d.err
	case <-time.After(sharedWait):
		b.restUntil.Store(time.Now().Add(sharedRest).UnixNano())
		return false, errNoAnswer
	}
}

// decision is the result of fetch.
type decision struct {
	allowed bool
	err     error
}

// fetchInBackground starts a fetch, or returns nil if too many are running.
func (b *Backend) fetchInBackground(r request) <-chan decision {
	select {
	case b.background <- struct{}{}:
	default:
		return nil
	}
	result := make(chan decision, 1)
	go func() {
		allowed, err := b.fetch(r)
		<-b.background
		result <- decision{allowed, err}
	}()
	return result
}

// fetch asks for a permission and caches the answer. Concurrent equal requests are sent once.
func (b *Backend) fetch(r request) (allowed bool, err error) {
	v, err, _ := b.calls.Do(string(r.digest[:]), func() (any, error) {
		a, err := b.send(b.ctx, r)
		if err != nil {
			b.log.Warn().Err(err).Msg("failed to ask the authentication service for a permission; the operation is refused")
			return false, err
		}
		b.answers.Add(r.digest, a)
		return a.allowed, nil
	})
	return v.(bool), err
}

func (b *Backend) cached(r request) (answer, bool) {
	v, _ := b.answers.Get(r.digest)
	a, ok := v.(answer)
	return a, ok
}

type request struct {
	url, form string
	user      string
	digest    digest
}

func (b *Backend) newRequest(address string, parameters url.Values) request {
	form := parameters.Encode()
	return request{address, form, parameters.Get("username"), sha256.Sum256([]byte(b.salt + address + "\x00" + form))}
}

// requestFor returns the request for a question, with the parameters that RabbitMQ sends.
func (b *Backend) requestFor(q *access.Question) request {
	v := url.Values{"username": {q.User}, "vhost": {q.Tenant}, "tags": {q.Tags}}
	if q.Resource == access.ResourceTenant {
		v.Set("ip", "unknown")
		if q.Address.IsValid() {
			v.Set("ip", q.Address.String())
		}
		return b.newRequest(b.cfg.VHostURL, v)
	}

	v.Set("resource", string(q.Resource))
	v.Set("name", q.Name)
	v.Set("permission", q.Action.String())
	if q.Resource != access.ResourceTopic {
		if q.ClientID != "" {
			v.Set("client_id", q.ClientID)
		}
		return b.newRequest(b.cfg.ResourceURL, v)
	}

	v.Set("routing_key", q.Key)
	v.Set("variable_map.username", q.User)
	v.Set("variable_map.vhost", q.Tenant)
	if q.ClientID != "" {
		v.Set("variable_map.client_id", q.ClientID)
	}
	return b.newRequest(b.cfg.TopicURL, v)
}

// sendLogin is send for a login, which first waits for the turn of its client's address.
func (b *Backend) sendLogin(ctx context.Context, r request, from netip.Addr) (answer, error) {
	if err := awaitTurn(ctx, b, b.logins, from); err != nil {
		return answer{}, err
	}
	defer b.logins.Release()

	a, err := b.send(ctx, r)
	if err == nil && a.allowed {
		b.logins.Reward(from)
	}
	return a, err
}

// awaitTurn waits for a slot as long as the service responds to others. It gives up once it has waited for
// Config.Timeout without any response, so that requests do not pile up while the service hangs.
func awaitTurn[Party comparable](ctx context.Context, b *Backend, turns *auth.Turns[Party], party Party) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	var watch func()
	watch = func() {
		left := b.cfg.Timeout - time.Since(*b.answered.Load())
		if left <= 0 || ctx.Err() != nil {
			cancel()
			return
		}
		time.AfterFunc(left, watch)
	}
	defer time.AfterFunc(b.cfg.Timeout, watch).Stop()

	err := turns.Acquire(ctx, party)
	if err != nil && !errors.Is(err, auth.ErrAbandoned) {
		return errNoAnswer
	}
	return err
}

// send makes a request when its user has a turn. Its errors contain no parameters.
func (b *Backend) send(ctx context.Context, r request) (answer, error) {
	if err := awaitTurn(ctx, b, b.requests, r.user); err != nil {
		return answer{}, err
	}
	defer b.requests.Release()

	req, err := b.httpRequest(ctx, r)
	if err != nil {
		return answer{}, err
	}

	resp, err := b.client.Do(req)
	// The text of a url.Error has the URL, whose query may hold the password.
	if withURL, ok := errors.AsType[*url.Error](err); ok {
		err = withURL.Err
	}
	if err != nil {
		return answer{}, fmt.Errorf("request to %s: %w", req.URL.Host, err)
	}

	b.answered.Store(new(time.Now()))
	// The extra byte shows that an answer is too long. Such an answer allows nothing, because its list of
	// tags would be cut off.
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxAnswer+1))
	if err = cmp.Or(err, resp.Body.Close()); err != nil {
		return answer{}, fmt.Errorf("response of %s: %w", req.URL.Host, err)
	}

	verdict, rest, _ := strings.Cut(strings.TrimSpace(string(body)), " ")
	a := answer{expires: time.Now().Add(b.cfg.CacheTTL)}
	switch {
	case resp.StatusCode != http.StatusOK && resp.StatusCode != http.StatusCreated:
		return answer{}, fmt.Errorf("%s responded with status %d", req.URL.Host, resp.StatusCode)
	case strings.EqualFold(verdict, "deny"):
		return a, nil
	case strings.EqualFold(verdict, "allow") && len(body) <= maxAnswer:
		a.allowed = true
		a.tags = strings.Clone(rest)
		return a, nil
	}

	return answer{}, fmt.Errorf("%s responded with neither allow nor deny", req.URL.Host)
}

func (b *Backend) httpRequest(ctx context.Context, r request) (*http.Request, error) {
	if b.cfg.UseGet {
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, r.url, nil)
		if err == nil {
			req.URL.RawQuery = strings.TrimPrefix(req.URL.RawQuery+"&"+r.form, "&")
		}
		return req, err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, r.url, strings.NewReader(r.form))
	if err == nil {
		req.Header.Set("Content-Type", "application/x-www-form-urlencoded")
		req.Header["Idempotency-Key"] = nil // not sent; lets the client retry on a connection that the server has closed
	}
	return req, err
}
