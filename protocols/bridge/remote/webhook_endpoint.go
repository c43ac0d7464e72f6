package remote

import (
	"bytes"
	"cmp"
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"crypto/tls"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/protocols/bridge/shovel"
)

const (
	// defaultRequestTimeout is within the range that the Standard Webhooks specification recommends.
	defaultRequestTimeout = 15 * time.Second
	// maxResponse limits the header and the body of a response, each. The body is read only so that
	// the connection can be used again, and for at most drainTimeout.
	maxResponse  = 64 << 10
	drainTimeout = time.Second
	// idleTimeout is how long an unused connection stays open.
	idleTimeout = 30 * time.Second
	// maxAddress limits the encoded topic and key together. A server may close the connection of a request
	// with a large header instead of answering, and one message would then block the shovel.
	maxAddress = 16 << 10
	// maxRetryAfter limits the pause that an endpoint can ask for.
	maxRetryAfter = time.Hour

	// timeWithMillis is the layout of a time in RFC 3339, which cannot express years after maxYear.
	timeWithMillis = "2006-01-02T15:04:05.000Z07:00"
	maxYear        = 9999
)

// endpoint makes the requests of a webhook. It is safe for concurrent use.
//
// Its errors quote neither the URL nor anything that the server has sent, which may repeat the URL or a header. The
// errors are shown to users who may not be allowed to see the URL or the headers.
type endpoint struct {
	url     string
	headers http.Header // the fixed ones
	keys    [][]byte    // one for each signature
	timeout time.Duration
	// transport is used without an http.Client, which would follow redirects and put the URL into errors.
	transport *http.Transport
}

func newEndpoint(hook *shovel.Webhook, u *url.URL) (*endpoint, error) {
	keys, err := hook.Keys()
	if err != nil {
		return nil, err
	}

	e := &endpoint{
		url:     u.String(),
		headers: http.Header{"User-Agent": {"Trivium"}},
		keys:    keys,
		timeout: cmp.Or(hook.Timeout, defaultRequestTimeout),
	}
	secure := webhookTLS{hook, e.timeout}
	if err := secure.check(); err != nil && usesTLS(u) {
		return nil, err
	}

	if u.User != nil {
		password, _ := u.User.Password()
		(&http.Request{Header: e.headers}).SetBasicAuth(u.User.Username(), password)
	}
	for name, value := range hook.Headers {
		e.headers.Set(name, value)
	}

	// A connection attempt outlives its request, so it has timeouts of its own.
	connections := max(hook.Concurrency, 1)
	e.transport = &http.Transport{
		DialContext:            (&net.Dialer{Timeout: e.timeout}).DialContext,
		DialTLSContext:         secure.dial,
		TLSClientConfig:        secure.config(u.Hostname()), // for a tunnel through a proxy
		TLSHandshakeTimeout:    e.timeout,
		MaxConnsPerHost:        connections,
		MaxIdleConnsPerHost:    connections,
		IdleConnTimeout:        idleTimeout,
		MaxResponseHeaderBytes: maxResponse,
		DisableCompression:     true,
		Proxy:                  http.ProxyFromEnvironment,
		OnProxyConnectResponse: checkTunnel,
	}
	return e, nil
}

var errNoTunnel = errors.New("the proxy did not connect to the endpoint")

// checkTunnel returns errNoTunnel with the status, if a proxy has refused a CONNECT request.
func checkTunnel(_ context.Context, _ *url.URL, _ *http.Request, resp *http.Response) error {
	if resp.StatusCode == http.StatusOK {
		return nil
	}
	return fmt.Errorf("%w: it answered %d", errNoTunnel, resp.StatusCode)
}

// verdict says what an answer means for its message.
type verdict uint8

const (
	delivered   verdict = iota
	refused             // the message is at fault, and is a dead letter
	failed              // the message or the endpoint may be at fault; counts towards the limit on attempts
	unavailable         // the endpoint or its settings are at fault
)

func verdictOf(status int) verdict {
	switch status {
	case http.StatusBadRequest, http.StatusRequestEntityTooLarge, http.StatusUnsupportedMediaType, http.StatusUnprocessableEntity,
		http.StatusRequestHeaderFieldsTooLarge:
		return refused
	case http.StatusUnauthorized, http.StatusForbidden, http.StatusNotFound,
		http.StatusRequestTimeout, http.StatusTooManyRequests,
		http.StatusBadGateway, http.StatusServiceUnavailable, http.StatusGatewayTimeout:
		return unavailable
	}
	if status >= http.StatusOK && status < http.StatusMultipleChoices {
		return delivered
	}
	return failed
}

// answer is the outcome of one request.
type answer struct {
	verdict    verdict
	reason     error         // nil if the message was delivered
	retryAfter time.Duration // may be negative
}

// post sends a message once.
func (e *endpoint) post(ctx context.Context, m *shovel.Message) answer {
	ctx, cancel := context.WithTimeout(ctx, e.timeout)
	defer cancel()

	req, err := e.request(ctx, m)
	if err != nil {
		return answer{verdict: refused, reason: fmt.Errorf("the request cannot be built: %w", err)}
	}
	resp, err := e.transport.RoundTrip(req)
	if err != nil {
		return answer{verdict: unavailable, reason: e.explain(err)}
	}
	defer resp.Body.Close()

	// After a switch of protocols the body is the connection itself, and ctx no longer ends a read.
	if resp.StatusCode != http.StatusSwitchingProtocols {
		defer time.AfterFunc(drainTimeout, cancel).Stop()
		_, _ = io.CopyN(io.Discard, resp.Body, maxResponse) // the status has decided
	}

	a := answer{verdict: verdictOf(resp.StatusCode)}
	if a.verdict != delivered {
		a.reason = errors.New(strings.TrimSpace(fmt.Sprintf("the endpoint answered %d %s",
			resp.StatusCode, http.StatusText(resp.StatusCode))))
		a.retryAfter = parseRetryAfter(resp.Header.Get("Retry-After"))
	}
	return a
}

// explain describes why a request had no answer.
func (e *endpoint) explain(err error) error {
	if errors.Is(err, errNoTunnel) || errors.Is(err, errTLSFile) {
		return err
	}
	if failure, ok := errors.AsType[net.Error](err); ok && failure.Timeout() {
		return fmt.Errorf("the endpoint did not answer within %v", e.timeout)
	}
	if failure, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
		return fmt.Errorf("the endpoint cannot be trusted: %.300v", failure)
	}
	if failure, ok := errors.AsType[*net.OpError](err); ok {
		return fmt.Errorf("the endpoint did not answer: %w", failure)
	}
	return errors.New("the endpoint closed the connection, or did not answer in the protocol of its URI")
}

// parseRetryAfter returns the pause that a Retry-After header asks for (RFC 9110, section 10.2.3).
func parseRetryAfter(text string) time.Duration {
	if at, err := http.ParseTime(text); err == nil {
		return min(time.Until(at), maxRetryAfter)
	}
	seconds, _ := strconv.ParseUint(text, 10, 32) // 0 for invalid text, and the largest value for a larger one
	return min(time.Duration(seconds)*time.Second, maxRetryAfter)
}

// request builds the request of one attempt.
func (e *endpoint) request(ctx context.Context, m *shovel.Message) (*http.Request, error) {
	topic, key := percentEncode(m.Call.Topic), percentEncode(m.Call.Key)
	if len(topic)+len(key) > maxAddress {
		return nil, fmt.Errorf("its topic and key exceed %d bytes", maxAddress)
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, e.url, bytes.NewReader(m.View.Value))
	if err != nil {
		return nil, errors.New("the URL is invalid")
	}

	h := req.Header
	h.Set("Trivium-Topic", topic)
	if key != "" {
		h.Set("Trivium-Key", key)
	}
	if published := time.UnixMilli(m.Call.Published).UTC(); m.Call.Published >= 0 && published.Year() <= maxYear {
		h.Set("Trivium-Published-At", published.Format(timeWithMillis))
	}
	describeContent(h, m.View)
	if value, _ := m.View.Header("traceparent"); traceParent.Match(value) && !invalidTraceParent.Match(value) {
		h.Set("Traceparent", string(value))
	}
	for name, values := range e.headers {
		h[name] = values
	}

	timestamp := strconv.FormatInt(kernel.Now().Unix(), 10)
	h.Set("Webhook-Id", m.Call.ID)
	h.Set("Webhook-Timestamp", timestamp)
	if len(e.keys) > 0 {
		h.Set("Webhook-Signature", e.sign(m.Call.ID+"."+timestamp+".", m.View.Value))
	}
	return req, nil
}

// sign returns the signatures of a prefix and a body, separated by spaces.
func (e *endpoint) sign(prefix string, body []byte) string {
	var signatures []string
	for _, key := range e.keys {
		mac := hmac.New(sha256.New, key)
		mac.Write([]byte(prefix))
		mac.Write(body)
		signatures = append(signatures, "v1,"+base64.StdEncoding.EncodeToString(mac.Sum(nil)))
	}
	return strings.Join(signatures, " ")
}

var (
	// These follow W3C Trace Context, section 3.2.2.
	traceParent        = regexp.MustCompile(`^[0-9a-f]{2}-[0-9a-f]{32}-[0-9a-f]{16}-[0-9a-f]{2}$`)
	invalidTraceParent = regexp.MustCompile(`^ff|-0{32}-|-0{16}-`)

	afterEscaped = strings.NewReplacer("+", "%20", "%2F", "/")
)

// percentEncode escapes every byte but the slash and the unreserved characters of RFC 3986.
func percentEncode(s string) string { return afterEscaped.Replace(url.QueryEscape(s)) }
