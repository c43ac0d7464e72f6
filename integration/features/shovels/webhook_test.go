package shovels

import (
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	webhooks "github.com/standard-webhooks/standard-webhooks/libraries/go"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/kernel"
)

const signingSecret = "whsec_dGhlIGtleSBvZiB0aGUgd2ViaG9vayB0ZXN0cw=="

// hookRequest is a request that an endpoint has received.
type hookRequest struct {
	uri, body string
	header    http.Header
	at        time.Time
}

func (r hookRequest) id() string { return r.header.Get("Webhook-Id") }

// hookEndpoint is a web service that records its requests.
type hookEndpoint struct {
	*httptest.Server

	mu       sync.Mutex
	requests []hookRequest
}

// newEndpoint returns an endpoint that is not started. answer gets each request with the number of
// those that had its ID, and may be nil.
func newEndpoint(t *testing.T, answer func(w http.ResponseWriter, r hookRequest, attempt int)) *hookEndpoint {
	e := &hookEndpoint{}
	attempts := map[string]int{}
	e.Server = httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(r.Body)
		if err != nil {
			return
		}

		request := hookRequest{r.RequestURI, string(body), r.Header, time.Now()}
		e.mu.Lock()
		e.requests = append(e.requests, request)
		attempts[request.id()]++
		attempt := attempts[request.id()]
		e.mu.Unlock()

		if answer != nil {
			answer(w, request, attempt)
		}
	}))
	t.Cleanup(e.Close)
	return e
}

func startEndpoint(t *testing.T, answer func(w http.ResponseWriter, r hookRequest, attempt int)) *hookEndpoint {
	e := newEndpoint(t, answer)
	e.Start()
	return e
}

func (e *hookEndpoint) received() []hookRequest {
	e.mu.Lock()
	defer e.mu.Unlock()
	return slices.Clone(e.requests)
}

// await returns the requests once there are n of them.
func (e *hookEndpoint) await(t *testing.T, n int) []hookRequest {
	t.Helper()
	wait.Equal(t, "requests at the endpoint", n, func() int { return min(len(e.received()), n) })
	return e.received()
}

func bodiesOf(requests []hookRequest) (list []string) {
	for _, r := range requests {
		list = append(list, r.body)
	}
	return list
}

// webhook creates a shovel that ends with the test.
func (a api) webhook(value object) string {
	a.t.Helper()
	name := a.shovel(value)
	a.t.Cleanup(func() { a.Must(a.t, "DELETE", statusPath(name), nil) })
	return name
}

func TestWebhookRequestHasOnlyTheDocumentedHeaders(t *testing.T) {
	const trace = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"
	a, c, e := guest(t, shared), dial(t, shared), startEndpoint(t, nil)
	exchange := c.fanout()
	a.webhook(object{
		"src-exchange": exchange,
		"dest-uri":     strings.Replace(e.URL, "//", "//user:p%40ss@", 1) + "/in?token=1&verify=x",
		"dest-secret":  signingSecret,
		"dest-headers": object{"X-Token": "fixed"},
	})

	harness.PublishConfirmed(t, c.Channel, exchange, "a.b", amqp.Publishing{
		Body:        []byte("valid"),
		ContentType: "application/json",
		Headers:     amqp.Table{"traceparent": trace},
	})

	harness.PublishConfirmed(t, c.Channel, exchange, "../x y+é\r\nEvil: 1", amqp.Publishing{
		ContentType:     "text/plain\r\nEvil: 1",
		ContentEncoding: "gzip",
		MessageId:       "chosen",
		Headers: amqp.Table{
			"traceparent": trace + "\r\nEvil: 1",
			"X-Token":     "forged",
			"webhook-id":  "forged",
			"Host":        "evil",
			"x-kafka-key": "k\n%",
		},
	})

	verifier, err := webhooks.NewWebhook(signingSecret)
	harness.Must(t, err)
	for i, want := range []http.Header{
		{"Content-Length": {"5"}, "Content-Type": {"application/json"}, "Traceparent": {trace}, "Trivium-Topic": {"a.b"}},
		{
			"Content-Length":   {"0"},
			"Content-Encoding": {"gzip"},
			"Trivium-Topic":    {"../x%20y%2B%C3%A9%0D%0AEvil%3A%201"},
			"Trivium-Key":      {"k%0A%25"},
		},
	} {
		r := e.await(t, 2)[i]
		if err := verifier.Verify([]byte(r.body), r.header); err != nil ||
			r.uri != "/in?token=1&verify=x" || !strings.HasPrefix(r.id(), "msg_") {
			t.Errorf(
				"request %d: got the URI %s, the ID %s and the signature error %v, want the shovel's URI, its own ID and none",
				i, r.uri, r.id(), err)
		}

		want["Authorization"], want["X-Token"], want["User-Agent"] = []string{"Basic dXNlcjpwQHNz"}, []string{"fixed"}, []string{"Trivium"}
		for _, name := range []string{"Trivium-Published-At", "Webhook-Id", "Webhook-Timestamp", "Webhook-Signature"} {
			want[name] = r.header[name]
		}
		if got, want := fmt.Sprint(r.header), fmt.Sprint(want); got != want {
			t.Errorf("request %d: got the headers\n%s, want\n%s", i, got, want)
		}
	}
}

// Each message names the status of its first two attempts, and the limit is two.
func TestWebhookAnswersFollowOneRule(t *testing.T) {
	statuses := []int{200, 202, 299, 400, 413, 415, 422, 431, 401, 403, 404, 408, 429, 502, 503, 504, 0, 302, 307, 409, 410, 500}
	refused, counted := statuses[3:8], statuses[17:]

	a, c := guest(t, shared), dial(t, shared)
	e := startEndpoint(t, func(w http.ResponseWriter, r hookRequest, attempt int) {
		switch status, _ := strconv.Atoi(r.body); {
		case attempt > 2:
		case status == 0:
			panic(http.ErrAbortHandler)
		default:
			w.Header().Set("Location", "/redirected")
			w.WriteHeader(status)
		}
	})

	names := map[int]string{}
	for _, status := range statuses {
		queue := c.queue(nil)
		c.publish("", queue, strconv.Itoa(status))
		names[status] = a.webhook(object{"src-queue": queue, "dest-uri": e.URL, "dest-max-attempts": 2})
	}

	for _, code := range statuses {
		s := a.await(names[code], "an outcome", func(s status) bool { return s.Forwarded+s.DeadLettered == 1 })
		wantAttempts, wantDead := 3, false
		switch {
		case code/100 == 2:
			wantAttempts = 1
		case slices.Contains(refused, code):
			wantAttempts, wantDead = 1, true
		case slices.Contains(counted, code):
			wantAttempts, wantDead = 2, true
		}

		attempts := slices.DeleteFunc(e.received(), func(r hookRequest) bool { return r.body != strconv.Itoa(code) })
		if len(attempts) != wantAttempts || (s.DeadLettered == 1) != wantDead {
			t.Errorf("status %d: got %d attempts and %d dead letters, want %d attempts and a dead letter = %v",
				code, len(attempts), s.DeadLettered, wantAttempts, wantDead)
		} else if wantDead {
			letter := c.expect(s.DeadLetterQueue, strconv.Itoa(code))[0]
			if reason, _ := letter.Headers["x-shovel-error"].(string); !strings.Contains(reason, strconv.Itoa(code)) {
				t.Errorf("status %d: got the reason %q, want one with the status", code, reason)
			}
		}
	}

	if slices.ContainsFunc(e.received(), func(r hookRequest) bool { return r.uri != "/" }) {
		t.Error("the shovel has followed a redirect")
	}
}

func TestWebhookWaitsForRetryAfterAndSaysWhy(t *testing.T) {
	slow.Skip(t)
	a, c := guest(t, shared), dial(t, shared)
	e := startEndpoint(t, func(w http.ResponseWriter, r hookRequest, attempt int) {
		if r.body != "0" {
			w.Header().Set("Retry-After", map[int]string{1: "1", 2: "99999999999999999999"}[attempt])
			w.WriteHeader(http.StatusTooManyRequests)
		}
	})

	queue := c.queue(nil)
	c.publish("", queue, "0", "1", "2")
	name := a.webhook(object{"src-queue": queue, "dest-uri": e.URL})

	a.await(name, "a pause of an hour", func(s status) bool {
		return s.State == "blocked" && strings.Contains(s.Reason, "pause of 1h")
	})

	requests := e.received()
	if got, want := bodiesOf(requests), []string{"0", "1", "1"}; !slices.Equal(got, want) {
		t.Fatalf("got the requests %q, want %q", got, want)
	}
	if pause := requests[2].at.Sub(requests[1].at); pause < time.Second {
		t.Errorf("got a pause of %v, want the second of Retry-After", pause)
	}
	wait.For(t, "the status to name the answer", func() bool {
		return strings.Contains(a.Must(t, "GET", "problems", nil), "429 Too Many Requests")
	})
}

func TestWebhookDeadLettersARequestThatCannotBeBuilt(t *testing.T) {
	a, c, e := guest(t, shared), dial(t, shared), startEndpoint(t, nil)
	queue := c.queue(nil)
	harness.Must(t, shared.DialKafka(t).ProduceSync(t.Context(), &kgo.Record{
		Topic: queue,
		Key:   make([]byte, 100_000),
		Value: []byte("huge"),
	}).FirstErr())
	c.publish("", queue, "next")

	name := a.webhook(object{"src-queue": queue, "dest-uri": e.URL})
	s := a.await(name, "both outcomes", func(s status) bool { return s.Forwarded == 1 && s.DeadLettered == 1 })
	c.expect(s.DeadLetterQueue, "huge")
}

// The endpoint answers only when all requests that may run at once have arrived.
func TestWebhookConcurrencyKeepsEachKeyApart(t *testing.T) {
	const concurrency, rounds = 8, 5
	for _, keys := range []int{0, concurrency} {
		var arrived [rounds]sync.WaitGroup
		for i := range arrived {
			arrived[i].Add(concurrency)
		}
		a, c := guest(t, shared), dial(t, shared)
		e := startEndpoint(t, func(_ http.ResponseWriter, r hookRequest, attempt int) {
			n, _ := strconv.Atoi(r.body)
			if round := n / concurrency; attempt == 1 {
				arrived[round].Done()
				arrived[round].Wait()
			}
		})

		queue := c.queue(nil)
		for n := range concurrency * rounds {
			m := amqp.Publishing{Body: []byte(strconv.Itoa(n))}
			if keys > 0 {
				m.Headers = amqp.Table{"x-kafka-key": strconv.Itoa(n % keys)}
			}
			harness.PublishConfirmed(t, c.Channel, "", queue, m)
		}
		a.webhook(object{"src-queue": queue, "dest-uri": e.URL, "dest-concurrency": concurrency, "dest-timeout": "5m"})

		for i, r := range e.await(t, concurrency*rounds) {
			if n, _ := strconv.Atoi(r.body); n/concurrency != i/concurrency {
				t.Fatalf("with %d keys: got message %d as request %d, want it in round %d", keys, n, i, n/concurrency)
			}
		}
	}
}

func TestWebhookIDsDifferAfterAQueueIsRecreated(t *testing.T) {
	a, c, e := guest(t, shared), dial(t, shared), startEndpoint(t, nil)
	queue := c.queue(nil)
	name := a.webhook(object{"src-queue": queue, "src-predeclared": true, "dest-uri": e.URL})
	producer := func() {
		record := func() *kgo.Record {
			return &kgo.Record{Topic: queue, Value: []byte("same"), Timestamp: time.Unix(1e9, 0)}
		}
		harness.Must(t, shared.DialKafka(t).ProduceSync(t.Context(), record(), record()).FirstErr())
	}

	producer()
	a.await(name, "two messages", func(s status) bool { return s.Forwarded == 2 && s.idle() })
	_, err := c.QueueDelete(queue, false, false, false)
	harness.Must(t, err)
	harness.Declare(t, c.Channel, queue)
	producer()

	ids := map[string]bool{}
	for _, r := range e.await(t, 4) {
		ids[r.id()] = true
	}
	if len(ids) != 4 {
		t.Errorf("got the IDs %v, want four", ids)
	}
}

func TestWebhookReadsEveryKindOfSource(t *testing.T) {
	a, c := guest(t, shared), dial(t, shared)
	topic, queue, device := harness.Name("topic"), c.queue(nil), harness.Name("device")
	a.Must(t, "PUT", "topics/%2F/"+topic, object{"partitions": 2})
	a.Must(t, "POST", "publish/%2F?kafka_topic="+topic, "record")
	a.Must(t, "POST", "publish/%2F?retain=true&mqtt_topic="+device+"/v1.0", "retained")
	c.publish("", queue, "remote")

	sources := map[string]object{
		topic:                                   {"src-uri": "kafka://", "src-topic": topic},
		queue:                                   {"src-uri": amqpURI(shared), "src-queue": queue},
		device + "/v1.0":                        {"src-uri": "mqtt://", "src-topic": device + "/#", "src-retained": true},
		"$SYS/clients/" + device + "/connected": {"src-uri": "mqtt://", "src-topic": "$SYS/clients/" + device + "/#"},
	}

	endpoints := map[string]*hookEndpoint{}
	for want, value := range sources {
		endpoints[want] = startEndpoint(t, nil)
		value["dest-uri"] = endpoints[want].URL
		a.webhook(value)
	}

	shared.DialMQTT(t, device)
	for want, e := range endpoints {
		if got, _ := url.PathUnescape(e.await(t, 1)[0].header.Get("Trivium-Topic")); got != want {
			t.Errorf("got the topic %q, want %q", got, want)
		}
	}
}

func TestWebhookVerifiesTLS(t *testing.T) {
	a, c, e, authority := guest(t, shared), dial(t, shared), newEndpoint(t, nil), harness.NewAuthority(t)
	pair, err := tls.LoadX509KeyPair(authority.Server("endpoint"))
	harness.Must(t, err)
	e.TLS = &tls.Config{
		Certificates: []tls.Certificate{pair},
		ClientAuth:   tls.RequireAndVerifyClientCert,
		ClientCAs:    authority.Trust().RootCAs,
	}
	e.StartTLS()

	queue := c.queue(nil)
	c.publish("", queue, "secret")
	value := object{"src-queue": queue, "dest-uri": e.URL + "/?verify=verify_none"}
	name := a.webhook(value)
	a.await(name, "an untrusted certificate", func(s status) bool { return strings.Contains(s.Reason, "cannot be trusted") })

	value["dest-cacertfile"] = authority.CA
	value["dest-certfile"], value["dest-keyfile"] = authority.ClientFiles("broker")
	a.Must(t, "PUT", "parameters/shovel/%2F/"+name, object{"value": value})
	e.await(t, 1)
}

// The endpoint keeps the connection open, and sends nothing more.
func TestWebhookIsNotHeldByASwitchOfProtocols(t *testing.T) {
	a, c := guest(t, shared), dial(t, shared)
	e := startEndpoint(t, func(w http.ResponseWriter, _ hookRequest, attempt int) {
		if attempt > 1 {
			return
		}
		conn, _, err := http.NewResponseController(w).Hijack()
		if err != nil {
			return
		}
		defer conn.Close()

		_, _ = io.WriteString(conn, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n")
		<-t.Context().Done()
	})

	queue := c.queue(nil)
	c.publish("", queue, "message")
	name := a.webhook(object{"src-queue": queue, "dest-uri": e.URL})
	a.await(name, "the second attempt", func(s status) bool { return s.Forwarded == 1 })
}

func TestWebhookUsesTheProxyOfTheEnvironment(t *testing.T) {
	proxy := startEndpoint(t, func(w http.ResponseWriter, r hookRequest, _ int) {
		if r.id() == "" { // CONNECT
			w.WriteHeader(http.StatusProxyAuthRequired)
		}
	})

	b := harness.Start(t)
	b.Stop()
	b.Env = append(os.Environ(), "HTTP_PROXY="+proxy.URL, "HTTPS_PROXY="+proxy.URL, "NO_PROXY=other.invalid")
	b.Run()

	a, c := guest(t, b.Addresses), dial(t, b.Addresses)
	queue := c.queue(nil)
	c.publish("", queue, "plain")
	name := a.shovel(object{"src-queue": queue, "dest-uri": "http://service.invalid/in"})
	if got, want := proxy.await(t, 1)[0].uri, "http://service.invalid/in"; got != want {
		t.Errorf("the proxy got a request for %s, want %s", got, want)
	}
	a.await(name, "the plain message", func(s status) bool { return s.Forwarded == 1 })

	queue = c.queue(nil)
	c.publish("", queue, "encrypted")
	name = a.shovel(object{"src-queue": queue, "dest-uri": "https://service.invalid/in"})
	a.await(name, "the refusal of the proxy", func(s status) bool {
		return strings.Contains(s.Reason, "proxy") && strings.Contains(s.Reason, "407")
	})
}

func TestWebhookNeedsAnAdministratorAndValidSettings(t *testing.T) {
	a := guest(t, shared)
	policymaker := a.addUser("policymaker", ".*")
	path := "parameters/shovel/%2F/" + harness.Name("shovel")
	policymaker.Expect(t, http.StatusUnauthorized, "PUT", path, object{
		"value": object{"src-queue": "q", "dest-uri": "http://127.0.0.1:1"},
	})

	for _, value := range []string{
		`"dest-uri":"http:///a"`, `"dest-uri":"http://host","dest-protocol":"local"`, `"dest-uri":["amqp://host","http://host"]`,
		`"dest-uri":["http://host","http://other"]`, `"dest-uri":"amqp://host","dest-secret":"hidden"`,
		`"dest-uri":"http://host","dest-queue":"q"`,
		`"dest-uri":"http://host","dest-secret":"hidden"`, `"dest-uri":"http://host","dest-headers":{"A":"hidden\r\nB: 1"}`,
		`"dest-uri":"http://host","dest-headers":{"Webhook-ID":"hidden"}`, `"dest-uri":"http://host","dest-concurrency":257`,
		`"dest-uri":"http://host","dest-timeout":"soon"`,
		`"dest-uri":"http://user:1/hidden@host"`, `"dest-uri":"http://user:a@b/hidden@host"`,
		`"src-uri":"http://host/hidden"`,
	} {
		if text := a.Expect(t, http.StatusBadRequest, "PUT", path,
			`{"value":{"src-queue":"q",`+value+`}}`); strings.Contains(text, "hidden") {
			t.Errorf("%s: got the error %s, want none that quotes a secret", value, text)
		}
	}
}

func TestWebhookTimeoutWithoutAUnitIsExplained(t *testing.T) {
	for _, timeout := range []any{30, "30"} {
		value := object{"src-queue": "q", "dest-uri": "http://host", "dest-timeout": timeout}
		text := guest(t, shared).Expect(t, http.StatusBadRequest, "PUT", "parameters/shovel/%2F/"+harness.Name("shovel"),
			object{"value": value})
		if !strings.Contains(text, "such as 30s") {
			t.Errorf("dest-timeout %#v: got the error %s, want one with an example", timeout, text)
		}
	}
}

func TestRedriveSendsDeadLettersOnlyToTheirWebhook(t *testing.T) {
	for _, source := range []struct{ uri, parameter, filter, suffix string }{
		{"mqtt://", "mqtt_topic", "/#", "/v1.2/alarm"},
		{"kafka://", "key=k&kafka_topic", "", ""},
	} {
		a, c := guest(t, shared), dial(t, shared)
		root := harness.Name("topic")
		a.Must(t, "PUT", "topics/%2F/"+root, object{"partitions": 1})
		topic := root + source.suffix
		publish := func(body string) { a.Must(t, "POST", "publish/%2F?"+source.parameter+"="+topic, body) }

		var repaired atomic.Bool
		e, other := startEndpoint(t, func(w http.ResponseWriter, r hookRequest, _ int) {
			if !repaired.Load() || r.body == "bad" {
				w.WriteHeader(http.StatusBadRequest)
			}
		}), startEndpoint(t, nil)

		name := a.webhook(object{
			"src-uri":      source.uri,
			"src-topic":    root + source.filter,
			"dest-uri":     e.URL,
			"dest-headers": object{"X-Token": "fixed"},
		})

		a.webhook(object{"src-uri": source.uri, "src-topic": root + source.filter, "dest-uri": other.URL})
		for _, body := range []string{"1", "bad", "2"} {
			publish(body)
		}
		dead := a.await(name, "three dead letters", func(s status) bool { return s.DeadLettered == 3 }).DeadLetterQueue
		forged := amqp.Table{kernel.HeaderReserved + "webhook": name, kernel.HeaderReserved + "webhook-topic": topic}
		harness.PublishConfirmed(t, c.Channel, "", dead, amqp.Publishing{Body: []byte("forged"), Headers: forged})
		repaired.Store(true)

		a.addUser("management", ".*").run(dead, "redrive", object{}, 0, 4)
		a.Must(t, "POST", statusPath(name)+"/stop", nil)
		a.run(dead, "redrive", object{}, 0, 4)
		a.Must(t, "POST", statusPath(name)+"/start", nil)
		a.run(dead, "redrive", object{}, 2, 2)
		c.expect(dead, "bad", "forged")

		publish("last")
		requests := e.await(t, 7)
		if got, want := bodiesOf(requests), []string{"1", "bad", "2", "1", "bad", "2", "last"}; !slices.Equal(got, want) {
			t.Fatalf("%s: the webhook got %q, want %q", topic, got, want)
		}

		for i, r := range requests[3:6] {
			h, first := r.header, requests[i]
			if h.Get("Trivium-Topic") != topic || h.Get("Trivium-Key") != first.header.Get("Trivium-Key") ||
				h.Get("X-Token") != "fixed" || r.id() == first.id() {
				t.Errorf("%s: got the headers %v, want those of %v with a new ID", topic, h, first.header)
			}
		}

		if got, want := bodiesOf(other.await(t, 4)), []string{"1", "bad", "2", "last"}; !slices.Equal(got, want) {
			t.Errorf("%s: the other subscriber got %q, want %q", topic, got, want)
		}
	}
}

// The endpoint repeats its requests in every part of its answers, valid or not.
func TestWebhookSecretsAppearOnlyInTheParameter(t *testing.T) {
	slow.Skip(t)
	b := harness.Start(t)

	a, c := guest(t, b.Addresses), dial(t, b.Addresses)
	e := startEndpoint(t, func(w http.ResponseWriter, r hookRequest, _ int) {
		echo := r.uri + r.header.Get("X-Token")
		conn, _, err := http.NewResponseController(w).Hijack()
		if err != nil {
			return
		}
		defer conn.Close()

		switch r.body {
		case "accepted":
			echo = "HTTP/1.1 204 No Content\r\n\r\n" + echo
		case "refused":
			echo = fmt.Sprintf("HTTP/1.1 422 %s\r\nContent-Length: %d\r\n\r\n%[1]s", echo, len(echo))
		}
		_, _ = io.WriteString(conn, echo+"\r\n\r\n")
	})

	queue := c.queue(nil)
	c.publish("", queue, "accepted", "refused", "malformed")
	name := a.shovel(object{
		"src-queue":    queue,
		"dest-uri":     e.URL + "/hidden1?a=hidden2",
		"dest-secret":  signingSecret,
		"dest-headers": object{"X-Token": "hidden3"},
	})

	s := a.await(name, "both failures", func(s status) bool { return s.DeadLettered == 1 && s.State == "blocked" })
	wait.For(t, "the failure in the log", func() bool { return strings.Contains(b.Output(), "failed to move messages") })

	exported := a.Must(t, "GET", "definitions", nil)
	for where, text := range map[string]string{
		"export": exported,
		"status": a.Must(t, "GET", "shovels",
			nil),
		"problems":                   a.Must(t, "GET", "problems", nil),
		"log":                        b.Output(),
		"metrics":                    a.Must(t, "GET", "/metrics/per-object", nil),
		"dead letter":                fmt.Sprint(c.next(s.DeadLetterQueue).Headers),
		"parameter of a policymaker": a.addUser("policymaker", ".*").Must(t, "GET", "parameters/shovel/%2F/"+name, nil),
	} {
		if strings.Contains(text, "hidden") || strings.Contains(text, signingSecret) {
			t.Errorf("%s: got %s, want no secret", where, text)
		}
	}

	// An import keeps the secrets, but does not take them to another server.
	path := "parameters/shovel/%2F/" + name
	before := a.Must(t, "GET", path, nil)
	a.Must(t, "POST", "definitions", exported)
	if after := a.Must(t, "GET", path, nil); after != before ||
		strings.Count(after, "hidden") != 3 || !strings.Contains(after, signingSecret) {
		t.Errorf("after an import: got %s, want %s with all secrets", after, before)
	}

	a.Must(t, "POST", "definitions", strings.Replace(exported, e.URL+"/REDACTED", "http://127.0.0.1:1/other", 1))
	var parameter struct{ Stopped bool }
	after := a.Must(t, "GET", path, nil)
	harness.Must(t, json.Unmarshal([]byte(after), &parameter))
	if !parameter.Stopped || strings.Contains(after, "hidden") {
		t.Errorf("after an import with another host: got %s, want a stopped shovel without secrets", after)
	}
}
