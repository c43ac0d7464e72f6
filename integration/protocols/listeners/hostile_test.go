package listeners

import (
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// metric is the value of one line of /metrics.
func metric(t *testing.T, addr, name string) float64 {
	t.Helper()
	for line := range strings.Lines(harness.Addresses{HTTP: addr}.Metrics(t)) {
		if rest, ok := strings.CutPrefix(line, name+" "); ok {
			v, err := strconv.ParseFloat(strings.TrimSpace(rest), 64)
			harness.Must(t, err)
			return v
		}
	}

	t.Fatalf("/metrics lacks %s", name)
	return 0
}

func dial(t *testing.T, addr string) net.Conn {
	t.Helper()
	c, err := net.DialTimeout("tcp", addr, harness.Timeout)
	harness.Must(t, err)
	t.Cleanup(func() { _ = c.Close() })
	harness.Must(t, c.SetDeadline(time.Now().Add(2*harness.Timeout)))
	return c
}

// rest reads until the broker closes.
func rest(c net.Conn) (string, error) {
	b, err := io.ReadAll(c)
	if ne, ok := errors.AsType[net.Error](err); ok && ne.Timeout() {
		return string(b), err
	}
	return string(b), nil // a reset is an end, too
}

// Non-AMQP input gets the AMQP protocol header and a close, without a logged warning.
func TestForeignBytes(t *testing.T) {
	a := harness.NewAuthority(t)
	b, at := harness.StartSecure(t, a)

	const header = "AMQP\x00\x00\x09\x01"
	hello := "\x16\x03\x01\x00\xc8\x01\x00\x00\xc4\x03\x03" + strings.Repeat("x", 100)
	for name, first := range map[string]string{
		"TLS":      hello,
		"HTTP":     "GET / HTTP/1.1\r\nHost: x\r\n\r\n",
		"AMQP 1.1": "AMQP\x00\x01\x01\x00",
		"AMQP 0-8": "AMQP\x01\x01\x08\x00",
		"short":    "AM",
	} {
		c := dial(t, b.AMQP)
		_, err := io.WriteString(c, first)
		harness.Must(t, err)
		harness.Must(t, c.(*net.TCPConn).CloseWrite())
		if got, err := rest(c); err != nil || got != header {
			t.Errorf("%s: got %q, %v; want the AMQP header", name, got, err)
		}
	}

	for name, addr := range map[string]string{
		"amqps":          at.AMQP,
		"mqtts":          at.MQTT,
		"kafka over TLS": at.Kafka,
		"https":          at.HTTP,
		"ws":             at.WS,
		"wss":            at.WSS,
		"mqtt":           b.MQTT,
		"kafka":          b.Kafka,
	} {
		_ = dial(t, addr).Close() // a port scan
		for _, first := range []string{"\x00\x01\x02\x03\x04\x05\x06\x07", header, "GET / HTTP/1.0\r\n\r\n"} {
			c := dial(t, addr)
			_, _ = io.WriteString(c, first) // it may be closed already
			_ = c.(*net.TCPConn).CloseWrite()
			if _, err := rest(c); err != nil {
				t.Errorf("%s: %q is not closed: %v", name, first, err)
			}
		}
	}

	wait.Equal(t, "all connections to be closed", 0, func() float64 {
		return metric(t, b.HTTP, `trivium_listener_connections{listener="amqp/ssl"}`)
	})
	if out := b.Output(); hasWarnings(out) {
		t.Errorf("the log complains:\n%s", out)
	}
}

// Slow handshakes time out without leaking resources or affecting other clients.
func TestSlowLoris(t *testing.T) {
	slow.Skip(t)
	a := harness.NewAuthority(t)

	const timeout = 2 * time.Second
	b, at := harness.StartSecure(t, a, "--connections-handshake-timeout", timeout.String())
	before := metric(t, b.HTTP, "go_goroutines")
	addrs := map[string]string{
		"amqp":   b.AMQP,
		"mqtt":   b.MQTT,
		"kafka":  b.Kafka,
		"amqps":  at.AMQP,
		"mqtts":  at.MQTT,
		"kafkas": at.Kafka,
		"ws":     at.WS,
		"wss":    at.WSS,
	}

	starts := map[string]string{
		"nothing": "",
		"amqp":    "AMQP\x00\x00\x09",
		"mqtt":    "\x10\xff\xff\x01\x00\x04MQTT\x05",
		"kafka":   "\x00\x00\x04\x00\x00\x12\x00\x00",
		"tls":     "\x16\x03\x01\x20\x00\x01\x00\x1f\xfc\x03\x03",
		"http":    "GET /mqtt HTTP/1.1\r\nHost: ",
	}

	var g errgroup.Group
	for name, addr := range addrs {
		for what, start := range starts {
			for range 5 {
				c := dial(t, addr)
				g.Go(func() error { return loris(c, name+" with "+what, start, timeout) })
			}
		}
	}

	conn, err := dialAMQPS(at.AMQP, a.Trust())
	harness.Must(t, err)
	harness.Must(t, conn.Close())
	if err := g.Wait(); err != nil {
		t.Error(err)
	}
	wait.AtMost(t, "the goroutines to go", before+5, func() float64 { return metric(t, b.HTTP, "go_goroutines") })
}

// loris sends a start and then a byte at a time until it is closed.
func loris(c net.Conn, what, start string, timeout time.Duration) error {
	begin := time.Now()
	_, _ = io.WriteString(c, start) // may be refused at once
	tick := time.NewTicker(timeout / 8)
	defer tick.Stop()
	closed := make(chan error, 1)
	go func() {
		_, err := rest(c)
		closed <- err
	}()

	for {
		select {
		case <-tick.C:
			_, _ = c.Write([]byte{'x'}) // the read detects the close
		case err := <-closed:
			if took := time.Since(begin); err != nil || took > 2*timeout+10*time.Second {
				return fmt.Errorf("%s: closed after %v, %v", what, took, err)
			}
			return nil
		}
	}
}

// A connection storm respects the limits, does not stall connected clients and leaks no
// slots.
func TestConnectionStorm(t *testing.T) {
	slow.Skip(t)
	a := harness.NewAuthority(t)

	const clients = 3000
	// Accepted clients do not log in, so they hold their slots until newer ones displace them.
	b, at := harness.StartSecure(t, a, "--mqtt-max-connections", "500",
		"--connections-handshake-timeout", "5m")
	calm, err := amqpClient(at.AMQP, a.Trust(), 0)
	harness.Must(t, err)
	defer calm.close()
	config := a.Trust()
	begin := time.Now()
	var g errgroup.Group
	g.SetLimit(500)
	served := make(chan net.Conn, clients)
	for range clients {
		g.Go(func() error {
			c, err := tls.Dial("tcp", at.MQTT, config)
			if err == nil {
				served <- c
			}
			return nil
		})
	}

	done := make(chan struct{})
	go func() { _ = g.Wait(); close(done) }()
	slowest := time.Duration(0)
	for running := true; running; {
		select {
		case <-done:
			running = false
		default:
			began := time.Now()
			harness.Must(t, calm.use())
			slowest = max(slowest, time.Since(began))
		}
	}

	took := time.Since(begin)
	close(served)
	n := len(served)
	t.Logf("%d connections, %d served, in %v; slowest confirm of a client connected before: %v", clients, n, took, slowest)
	wait.Equal(t, "all but 500 connections to be displaced", clients-500, func() float64 {
		return metric(t, b.HTTP, `trivium_listener_displaced_total{listener="mqtt/ssl"}`)
	})
	if open := metric(t, b.HTTP, `trivium_listener_connections{listener="mqtt/ssl"}`); open != 500 {
		t.Errorf("%v connections are open, want the limit of 500", open)
	}
	if slowest > 3*time.Second {
		t.Errorf("a confirm took %v", slowest)
	}
	if lines := strings.Count(b.Output(), "connection rejected"); lines == 0 || lines > 1+int(took/time.Second) {
		t.Errorf("%d lines about refused connections", lines)
	}

	for c := range served {
		_ = c.Close()
	}
	wait.NoError(t, "the places to come back", func() error {
		c, err := dialMQTT("ssl://"+at.MQTT, "", config)
		if err == nil {
			c.Disconnect(0)
		}
		return err
	})
}

// Unauthenticated connections from one address cannot exhaust the connection limit.
func TestOneAddressCannotLockOutOthers(t *testing.T) {
	const places = 40
	b := harness.Start(t, "--connections-max", strconv.Itoa(places))

	for _, addr := range []string{b.AMQP, b.HTTP} {
		for range places {
			c := dial(t, addr)
			if addr == b.HTTP {
				_, _ = io.WriteString(c, "GET /health/live HTTP/1.1\r\nHost: x\r\n\r\n") // and stays
			}
		}
	}

	client := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, 2)}, Timeout: harness.Timeout}
	transport := &http.Transport{DialContext: client.DialContext}
	defer transport.CloseIdleConnections()
	web := harness.API{URL: "http://" + b.HTTP, Transport: transport, Timeout: harness.Timeout}
	web.Expect(t, http.StatusOK, http.MethodGet, "/health/ready", nil)

	c, err := client.Dial("tcp", b.MQTT)
	harness.Must(t, err)
	defer func() { _ = c.Close() }()
	harness.Must(t, c.SetDeadline(time.Now().Add(harness.Timeout)))
	_, err = io.WriteString(c, "\x10\x0c\x00\x04MQTT\x04\x02\x00\x3c\x00\x00")
	harness.Must(t, err)
	answer := make([]byte, 4)

	if _, err := io.ReadFull(c, answer); err != nil || answer[0] != 0x20 {
		t.Errorf("CONNECT is answered with %x, %v", answer, err)
	}
}
