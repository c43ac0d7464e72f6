package admin

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/rs/zerolog"
	"go.uber.org/goleak"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/protocols/admin/problem"
	"github.com/trivium-mq/trivium/protocols/admin/request"
	"github.com/trivium-mq/trivium/protocols/bridge"
	"github.com/trivium-mq/trivium/protocols/bridge/remote"
	"github.com/trivium-mq/trivium/protocols/listener"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// testNode is a Server with a single-node broker.
type testNode struct {
	*Server
	url      string
	notReady atomic.Pointer[error]
}

// newTestNode serves a Server that is not open yet.
func newTestNode(t testing.TB) *testNode {
	t.Helper()
	l, err := listener.Listen("127.0.0.1:0", listener.Options{})
	if err != nil {
		t.Fatal(err)
	}
	registry := prometheus.NewRegistry()
	registry.MustRegister(prometheus.NewCounter(prometheus.CounterOpts{Name: "trivium_test_total"}))
	n := &testNode{url: "http://" + l.Addr().String()}
	n.setReady(nil)
	n.Server = NewServer(request.Config{
		Ready:     func() error { return *n.notReady.Load() },
		Gatherer:  registry,
		Log:       zerolog.Nop(),
		Listeners: func() []request.Listener { return []request.Listener{{Protocol: "http", Address: l.Addr()}} },
	})

	served := make(chan error, 1)
	go func() { served <- n.Serve(l) }()
	t.Cleanup(func() {
		http.DefaultClient.CloseIdleConnections()
		if err := n.Shutdown(context.Background()); err != nil {
			t.Errorf("shutdown: %v", err)
		}
		if err := <-served; err != nil {
			t.Errorf("serve: %v", err)
		}
	})
	return n
}

func (n *testNode) setReady(err error) { n.notReady.Store(&err) }

// start serves the API of a new broker. replace may swap parts of the backend for fakes.
func start(t testing.TB, replace ...func(*request.Backend)) *testNode {
	t.Helper()
	bridges := bridge.New(bridge.Config{Remote: remote.Dialer{}})
	b, err := broker.Open(t.Context(), broker.Config{DataDir: t.TempDir(), NodeID: "1", Logger: zerolog.Nop(), Bridges: bridges})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := b.Close(context.Background()); err != nil {
			t.Errorf("close the broker: %v", err)
		}
	})

	if err := b.WaitReady(t.Context()); err != nil {
		t.Fatal(err)
	}
	problems := problem.New(b, bridges.Shovels)
	t.Cleanup(problems.Close)
	n := newTestNode(t)
	n.Open(b, bridges, problems)

	for _, fn := range replace {
		fn(n.backend)
	}
	return n
}

// startWithQueues is start with three queues. Of the 10 messages of queue b/c, 3 were delivered to
// its consumer and 1 was acknowledged.
func startWithQueues(t *testing.T) *testNode {
	t.Helper()
	n := start(t)

	for _, change := range [][2]string{
		{"vhosts/other", ""}, {"queues/other/$share%2Fworkers%2Fs%2F%23", `{"durable":true}`},
		{"queues/%2F/b%2Fc", `{"durable":true,"arguments":{"x-queue-type":"quorum"}}`},
	} {
		n.mustSend(t, http.MethodPut, change[0], change[1])
	}

	for range 10 {
		n.mustSend(t, http.MethodPost, "exchanges/%2F/amq.default/publish",
			`{"routing_key":"b/c","properties":{},"payload":"x","payload_encoding":"string"}`)
	}

	conn, err := n.backend.Broker.Connect(kernel.Identity{User: "guest", Tenant: "/"}, kernel.ConnectionInfo{Protocol: "amqp"}, nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(conn.Close)
	if _, err := conn.DeclareQueue(t.Context(), topology.QueueSpec{Name: "a", AutoDelete: true, Exclusive: true}); err != nil {
		t.Fatal(err)
	}
	got := make(deliveries, 3)
	c, err := conn.Join(t.Context(), kernel.QueueAddress("/", "b/c"), kernel.ConsumerOptions{}, got)
	if err != nil {
		t.Fatal(err)
	}
	c.Credit(cap(got))
	for range cap(got) {
		<-got
	}
	if err := c.Commit(t.Context(), []kernel.Ack{{Outcome: kernel.Accept}}); err != nil {
		t.Fatal(err)
	}
	if _, err := conn.Queue("b/c"); err != nil { // waits for the shard
		t.Fatal(err)
	}
	return n
}

// deliveries is a kernel.Receiver that signals each record.
type deliveries chan struct{}

func (deliveries) Ended(error) {}

func (d deliveries) Deliver(batch []kernel.Delivery) {
	for range batch {
		d <- struct{}{}
	}
}

// mustSend sends an API request as guest and fails the test unless it succeeds.
func (n *testNode) mustSend(t testing.TB, method, path, body string) {
	t.Helper()
	if status, text := send(t, method, n.url+"/api/"+path, "guest", "guest", body); status >= http.StatusMultipleChoices {
		t.Fatalf("%s %s: got %d %s, want success", method, path, status, text)
	}
}

// get sends a GET request as guest and returns the status and body.
func get(t testing.TB, base, path string) (int, string) {
	t.Helper()
	return send(t, http.MethodGet, base+path, "guest", "guest", "")
}

func send(t testing.TB, method, url, user, password, body string) (int, string) {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), method, url, strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}

	if user != "" {
		req.SetBasicAuth(user, password)
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = resp.Body.Close() }()
	b, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}

	if resp.StatusCode == http.StatusUnauthorized && resp.Header.Get("WWW-Authenticate") == "" {
		t.Error("401 without WWW-Authenticate")
	}
	return resp.StatusCode, string(b)
}

// A connection that never sends a request does not delay Shutdown.
func TestShutdownWithIdleClient(t *testing.T) { synctest.Test(t, testShutdownWithIdleClient) }

func testShutdownWithIdleClient(t *testing.T) {
	s := NewServer(request.Config{Log: zerolog.Nop()})
	near, far := net.Pipe()
	defer near.Close()
	l := &singleConnListener{conn: make(chan net.Conn, 1), closed: make(chan struct{})}
	l.conn <- far
	done := make(chan error, 1)
	go func() { done <- s.Serve(l) }()
	synctest.Wait()
	begin := time.Now()

	if err := s.Shutdown(t.Context()); err == nil {
		t.Error("Shutdown returned nil, want an error for the idle connection")
	}
	if took := time.Since(begin); took > drainTime {
		t.Errorf("Shutdown took %v, want at most %v", took, drainTime)
	}

	if err := <-done; err != nil {
		t.Error(err)
	}
}

// singleConnListener is a listener that accepts one connection.
type singleConnListener struct {
	conn   chan net.Conn
	closed chan struct{}
	close  sync.Once
}

func (l *singleConnListener) Accept() (net.Conn, error) {
	select {
	case c := <-l.conn:
		return c, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l *singleConnListener) Close() error   { l.close.Do(func() { close(l.closed) }); return nil }
func (l *singleConnListener) Addr() net.Addr { return &net.TCPAddr{} }

func TestStatus(t *testing.T) {
	n := startWithQueues(t)
	base := n.url
	for _, c := range []struct {
		method, path, user, password string
		want                         int
		contains                     string
	}{
		{"GET", "/health/live", "", "", 200, `"ok"`},
		{"GET", "/health/ready", "", "", 200, `"ok"`},
		{"GET", "/metrics", "", "", 200, "trivium_test_total 0"},
		{"GET", "/api/overview", "", "", 401, "not_authorized"},
		{"GET", "/api/overview", "guest", "wrong", 401, "Login failed"},
		{"GET", "/api/overview", "guest", "guest", 200, `"product_name":"Trivium"`},
		{"GET", "/api/queues", "guest", "guest", 200, `"name":"a"`},
		{"GET", "/api/queues/%2F", "guest", "guest", 200, `"name":"a"`},
		{"GET", "/api/queues/none", "guest", "guest", 404, "Not Found"},
		{"GET", "/api/queues/%2f/a", "guest", "guest", 200, `"exclusive":true`},
		{"GET", "/api/queues/%2F/b%2Fc", "guest", "guest", 200, `"type":"quorum"`},
		{"GET", "/api/queues/%2F/none", "guest", "guest", 404, "Object Not Found"},
		{"GET", "/api/queues/other/$share%2Fworkers%2Fs%2F%23", "guest", "guest", 200, `"vhost":"other"`},
		{"GET", "/api/nothing", "guest", "guest", 404, "Not Found"},
		{"GET", "/nothing", "", "", 404, "Not Found"},
		{"PATCH", "/api/queues/%2F/a", "guest", "guest", 405, "method_not_allowed"},
		{"GET", "/api/queues?page=0", "guest", "guest", 400, "invalid_pagination_parameters"},
		{"GET", "/api/queues?page=1&page_size=501", "guest", "guest", 400, "invalid_pagination_parameters"},
		{"GET", "/api/queues?page=x", "guest", "guest", 400, "Pagination parameters are invalid"},
		{"GET", "/api/queues?page=9", "guest", "guest", 400, "Page out of range, page: 9 page size: 100, len: 3"},
		{"GET", "/api/queues?name=(&use_regex=true", "guest", "guest", 400, "regular expression"},
	} {
		status, body := send(t, c.method, base+c.path, c.user, c.password, "")
		if status != c.want || !strings.Contains(body, c.contains) {
			t.Errorf("%s %s as %q: %d %s, want %d with %s", c.method, c.path, c.user, status, body, c.want, c.contains)
		}
	}

	if n := n.backend.Refused.Load(); n != 1 {
		t.Errorf("refused logins: got %d, want 1", n)
	}

	n.setReady(errors.New("the log is being replayed"))
	if status, body := get(t, base, "/health/ready"); status != 503 || !strings.Contains(body, "replayed") {
		t.Errorf("readiness: got %d %s, want 503 with the reason", status, body)
	}
}

func TestQueueShape(t *testing.T) {
	base := startWithQueues(t).url
	_, body := get(t, base, "/api/queues/%2F/b%2Fc")
	var q map[string]any
	if err := json.Unmarshal([]byte(body), &q); err != nil {
		t.Fatal(err)
	}
	for field, want := range map[string]any{
		"name":                    "b/c",
		"vhost":                   "/",
		"durable":                 true,
		"auto_delete":             false,
		"exclusive":               false,
		"type":                    "quorum",
		"state":                   "running",
		"leader":                  "trivium@1",
		"data_group":              1.0,
		"messages":                9.0,
		"messages_ready":          7.0,
		"messages_unacknowledged": 2.0,
		"consumers":               1.0,
		"node":                    "trivium@1",
		"policy":                  nil,
	} {
		if got, ok := q[field]; !ok || got != want {
			t.Errorf("%s = %v, want %v", field, got, want)
		}
	}

	if stats := q["message_stats"].(map[string]any); stats["publish"] != 10.0 || stats["ack"] != 1.0 {
		t.Errorf("message_stats %v", stats)
	}
	if args := q["arguments"].(map[string]any); args["x-queue-type"] != "quorum" {
		t.Errorf("arguments %v", args)
	}

	_, body = get(t, base, "/api/queues?page=1&page_size=2&columns=name,message_stats.publish")
	want := `{"filtered_count":3,"item_count":2,"items":[{"message_stats":{"publish":0},"name":"a"},` +
		`{"message_stats":{"publish":10},"name":"b/c"}],"page":1,"page_count":2,"page_size":2,"total_count":3}`
	if body != want {
		t.Errorf("page:\n%s\nwant\n%s", body, want)
	}

	for _, column := range []string{"messages", "message_bytes"} {
		_, body = get(t, base, "/api/queues?sort_reverse=true&columns=name&sort="+column)
		if !strings.HasPrefix(body, `[{"name":"b/c"}`) {
			t.Errorf("sorted by %s: got %s, want b/c first", column, body)
		}
	}

	_, body = get(t, base, "/api/queues?name=%5Ea&use_regex=true&columns=name")
	if body != `[{"name":"a"}]` {
		t.Errorf("by regular expression: %s", body)
	}
}

func TestOverviewShape(t *testing.T) {
	base := startWithQueues(t).url
	_, body := get(t, base, "/api/overview")
	var o struct {
		ManagementVersion string `json:"management_version"`
		ClusterName       string `json:"cluster_name"`
		Node              string
		ObjectTotals      struct{ Queues int }   `json:"object_totals"`
		QueueTotals       struct{ Messages int } `json:"queue_totals"`
		MessageStats      struct{ Publish int }  `json:"message_stats"`
		Listeners         []struct{ Port int }
	}

	if err := json.Unmarshal([]byte(body), &o); err != nil {
		t.Fatal(err)
	}
	if o.ObjectTotals.Queues != 3 || o.QueueTotals.Messages != 9 || o.MessageStats.Publish != 10 || o.ManagementVersion == "" ||
		len(o.Listeners) != 1 || o.Listeners[0].Port == 0 || o.Node != "trivium@1" || o.ClusterName != "trivium@1" {
		t.Errorf("overview %s", body)
	}
}

// TestHealthBeforeOpen checks that a node that waits to join answers health checks and scrapes.
func TestHealthBeforeOpen(t *testing.T) {
	n := newTestNode(t)
	n.setReady(errors.New("waiting to join"))
	for path, want := range map[string]int{"/health/live": 200, "/health/ready": 503, "/health": 503, "/metrics": 200, "/": 200} {
		if status, body := get(t, n.url, path); status != want {
			t.Errorf("%s: got %d %s, want %d", path, status, body, want)
		}
	}
}

// TestMalformedBody checks that a broken chunked encoding is reported as the client's fault.
func TestMalformedBody(t *testing.T) {
	n := start(t)
	const head = "PUT /api/queues/%2F/q HTTP/1.1\r\nHost: localhost\r\n" +
		"Authorization: Basic Z3Vlc3Q6Z3Vlc3Q=\r\nTransfer-Encoding: chunked\r\n\r\n"
	for _, body := range []string{"ZZZ\r\n{}\r\n", "2\r\n{}XX0\r\n\r\n"} {
		conn, err := net.Dial("tcp", strings.TrimPrefix(n.url, "http://"))
		if err != nil {
			t.Fatal(err)
		}

		if _, err := io.WriteString(conn, head+body); err != nil {
			t.Error(err)
		}
		resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
		if err != nil {
			t.Fatal(err)
		}

		if resp.StatusCode != http.StatusBadRequest {
			t.Errorf("%q: got %s, want 400", body, resp.Status)
		}
		_ = errors.Join(resp.Body.Close(), conn.Close())
	}
}
