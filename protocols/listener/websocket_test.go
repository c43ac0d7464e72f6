package listener

import (
	"bytes"
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/gorilla/websocket"
)

func web(t *testing.T, w WebSocket) *Listener {
	t.Helper()
	w.Path = "/mqtt"
	w.Subprotocols = []string{"mqtt", "mqttv3.1"}
	return listen(t, Options{WebSocket: &w})
}

// upgrade connects a client; server is nil if it was refused.
func upgrade(
	t *testing.T,
	l *Listener,
	path string,
	header http.Header,
	protocols ...string,
) (server net.Conn, client *websocket.Conn, status int) {
	t.Helper()
	dialer := websocket.Dialer{Subprotocols: protocols, EnableCompression: true}
	client, resp, err := dialer.DialContext(t.Context(), "ws://"+l.Addr().String()+path, header)
	if err != nil {
		if resp == nil {
			t.Fatal(err)
		}
		return nil, nil, resp.StatusCode
	}
	t.Cleanup(func() { _ = client.Close() })

	if resp.Header.Get("Sec-Websocket-Extensions") != "" {
		t.Error("compression was agreed")
	}

	server, err = l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = server.Close() })
	return server, client, resp.StatusCode
}

func TestUpgrade(t *testing.T) {
	l := web(t, WebSocket{Origins: []string{"https://app.example.com"}})
	from := func(origin string) http.Header { return http.Header{"Origin": {origin}} }
	for _, test := range []struct {
		name, path string
		header     http.Header
		protocols  []string
		status     int
		agreed     string
	}{
		{"mqtt", "/mqtt", nil, []string{"mqtt"}, 101, "mqtt"},
		{"3.1", "/mqtt", nil, []string{"mqttv3.1"}, 101, "mqttv3.1"},
		{"both", "/mqtt", nil, []string{"mqttv3.1", "mqtt"}, 101, "mqtt"},
		{"none", "/mqtt", nil, nil, 400, ""},
		{"another", "/mqtt", nil, []string{"chat"}, 400, ""},
		{"elsewhere", "/", nil, []string{"mqtt"}, 404, ""},
		{"page of this host", "/mqtt", from("http://127.0.0.1:8080"), []string{"mqtt"}, 101, "mqtt"},
		{"page that is allowed", "/mqtt", from("https://app.example.com"), []string{"mqtt"}, 101, "mqtt"},
		{"page of another host", "/mqtt", from("https://evil.example.com"), []string{"mqtt"}, 403, ""},
		{"page without a host", "/mqtt", from("null"), []string{"mqtt"}, 403, ""},
	} {
		_, client, status := upgrade(t, l, test.path, test.header, test.protocols...)
		if status != test.status || client != nil && client.Subprotocol() != test.agreed {
			t.Errorf("%s: status %d, want %d", test.name, status, test.status)
		}
	}

	any := web(t, WebSocket{Origins: []string{"*"}})
	if _, _, status := upgrade(t, any, "/mqtt", from("https://evil.example.com"), "mqtt"); status != 101 {
		t.Errorf("any origin: status %d", status)
	}
}

// TestRebinding checks that unknown host names count as rebindable, and that IP addresses,
// localhost, configured origins and non-browser clients do not.
func TestRebinding(t *testing.T) {
	l := web(t, WebSocket{Origins: []string{"https://app.example.com"}})
	for _, test := range []struct {
		host, origin string
		want         bool
	}{
		{"evil.example:8083", "http://evil.example:8083", true},
		{"localhost:8083", "http://localhost:8080", false},
		{"broker:8083", "http://broker:8083", false},
		{"broker.default.svc", "http://broker.default.svc", false},
		{"broker.default.svc.cluster.local", "http://broker.default.svc.cluster.local", false},
		{"host.docker.internal", "http://host.docker.internal", false},
		{"internal.evil.example", "http://internal.evil.example", true},
		{"evil.notinternal", "http://evil.notinternal", true},
		{"127.0.0.1:8083", "http://127.0.0.1", false},
		{"[::1]:8083", "http://[::1]", false},
		{"app.example.com", "https://app.example.com", false},
		{"broker.example", "", false},
	} {
		header := http.Header{"Host": {test.host}}
		if test.origin != "" {
			header.Set("Origin", test.origin)
		}
		server, _, status := upgrade(t, l, "/mqtt", header, "mqtt")
		if status != http.StatusSwitchingProtocols {
			t.Errorf("%s: status %d", test.host, status)
		} else if got := Rebindable(server); got != test.want {
			t.Errorf("%s from %q: %v", test.host, test.origin, got)
		}
	}
}

// TestNotHTTP checks that other protocols and oversized requests are disconnected.
func TestNotHTTP(t *testing.T) {
	for name, first := range map[string]string{
		"MQTT": "\x10\x0c\x00\x04MQTT\x04\x02\x00\x3c\x00\x00\r\n\r\n",
		"a large header": "GET /mqtt HTTP/1.1\r\nX: " +
			strings.Repeat("x", 2*maxRequest),
	} {
		failed := make(chan error, 1)
		l := listen(t, Options{WebSocket: &WebSocket{Path: "/mqtt"}, OnError: func(err error) { failed <- err }})
		c := dial(t, l)
		_, _ = io.WriteString(c, first) // the server may reset the connection mid-write
		if err := <-failed; !errors.Is(err, ErrNoHandshake) {
			t.Errorf("%s: reported %v", name, err)
		}
	}
}

// frame encodes a client frame.
func frame(first byte, payload []byte) []byte {
	b := []byte{first, 0x80 | byte(len(payload)), 1, 2, 3, 4}
	if len(payload) > 125 {
		b = []byte{first, 0x80 | 126, byte(len(payload) >> 8), byte(len(payload)), 1, 2, 3, 4}
	}
	for i, p := range payload {
		b = append(b, p^byte(i%4+1))
	}
	return b
}

const fin = 0x80

// TestFrameBoundariesAreIgnored checks that packets may span or share frames and messages,
// and that control frames may arrive between fragments (RFC 6455 5.4; MQTT 5, 6).
func TestFrameBoundariesAreIgnored(t *testing.T) {
	l := web(t, WebSocket{})
	server, client, _ := upgrade(t, l, "/mqtt", nil, "mqtt")
	raw := client.NetConn()
	var sent []byte
	for _, b := range [][]byte{
		frame(0x02, []byte("ab")), frame(0x09|fin, []byte("ping")), frame(0x00, nil), frame(0x00|fin, []byte("c")), // fragments
		frame(0x02|fin, nil), frame(0x02|fin, []byte("defghi")),
		frame(0x0a|fin, nil), frame(0x02|fin, bytes.Repeat([]byte("j"), 200)),
	} {
		sent = append(sent, b...)
	}

	for _, b := range sent {
		if _, err := raw.Write([]byte{b}); err != nil {
			t.Fatal(err)
		}
	}

	got := make([]byte, 209)
	if _, err := io.ReadFull(server, got); err != nil || string(got) != "abcdefghi"+strings.Repeat("j", 200) {
		t.Fatalf("read %q, %v", got, err)
	}

	pong := make(chan string, 1)
	client.SetPongHandler(func(data string) error { pong <- data; return nil })
	large := bytes.Repeat([]byte("0123456789"), 10_000)
	if n, err := server.Write(large); n != len(large) || err != nil {
		t.Fatal(n, err)
	}

	kind, message, err := client.ReadMessage()
	if kind != websocket.BinaryMessage || err != nil || !bytes.Equal(message, large) || <-pong != "ping" {
		t.Fatalf("%d bytes of kind %d, %v", len(message), kind, err)
	}
}

// TestFramesRefused checks which frames close the connection, and with which code (RFC
// 6455 7.4.1).
func TestFramesRefused(t *testing.T) {
	for _, test := range []struct {
		name string
		send []byte
		code int
	}{
		{"text", frame(0x01|fin, []byte("hello")), websocket.CloseUnsupportedData},
		{"too large", frame(0x02|fin, make([]byte, 2000)), websocket.CloseMessageTooBig},
		{"too large in fragments",
			append(frame(0x02, make([]byte, 600)), frame(0x00|fin, make([]byte, 600))...), websocket.CloseMessageTooBig},
		{"2^63-1 bytes announced",
			append([]byte{0x02 | fin, 0xff, 0x7f}, bytes.Repeat([]byte{0xff}, 11)...), websocket.CloseMessageTooBig},
		{"compressed", frame(0x42|fin, []byte{0}), websocket.CloseProtocolError},
		{"not masked", []byte{0x02 | fin, 1, 'a'}, websocket.CloseProtocolError},
		{"unknown kind", frame(0x03|fin, nil), websocket.CloseProtocolError},
		{"continuation of nothing", frame(0x00|fin, nil), websocket.CloseProtocolError},
		{"control frame in fragments", frame(0x09, nil), websocket.CloseProtocolError},
		{"large control frame", frame(0x09|fin, make([]byte, 126)), websocket.CloseProtocolError},
		{"close", frame(0x08|fin, []byte{0x03, 0xe8}), websocket.CloseNormalClosure},
	} {
		t.Run(test.name, func(t *testing.T) {
			l := web(t, WebSocket{MaxMessage: 1000})
			server, client, _ := upgrade(t, l, "/mqtt", nil, "mqtt")
			// An expired deadline affects only the writes made under it.
			if err := server.SetWriteDeadline(time.Unix(1, 0)); err != nil {
				t.Fatal(err)
			}
			if _, err := client.NetConn().Write(test.send); err != nil {
				t.Fatal(err)
			}
			_, err := io.Copy(io.Discard, server)

			if (err == nil) != (test.code == websocket.CloseNormalClosure) {
				t.Errorf("the server's reader got %v", err)
			}
			if n, again := server.Read(make([]byte, 1)); n != 0 || again == nil {
				t.Error("read succeeded after a protocol error")
			}
			if _, _, err := client.ReadMessage(); !websocket.IsCloseError(err, test.code) {
				t.Errorf("closed with %v, want %d", err, test.code)
			}
		})
	}
}

// TestWebSocketDeadlines checks that deadlines interrupt blocked calls and that Close
// reaches the client.
func TestWebSocketDeadlines(t *testing.T) {
	l := web(t, WebSocket{})
	server, client, _ := upgrade(t, l, "/mqtt", nil, "mqtt")
	if server.RemoteAddr().String() != client.NetConn().LocalAddr().String() {
		t.Errorf("remote address %s", server.RemoteAddr())
	}

	written := make(chan error, 1)
	go func() {
		for { // until the client's window is full
			if _, err := server.Write(make([]byte, 1<<20)); err != nil {
				written <- err
				return
			}
		}
	}()

	read := make(chan error, 1)
	go func() { _, err := server.Read(make([]byte, 1)); read <- err }()
	if err := server.SetDeadline(time.Unix(1, 0)); err != nil {
		t.Fatal(err)
	}
	for name, got := range map[string]chan error{"read": read, "write": written} {
		err := <-got
		if ne, ok := errors.AsType[net.Error](err); !ok || !ne.Timeout() {
			t.Errorf("%s ended with %v", name, err)
		}
	}

	server, client, _ = upgrade(t, l, "/mqtt", nil, "mqtt")
	if err := server.(interface{ CloseWrite() error }).CloseWrite(); err != nil {
		t.Fatal(err)
	}
	if _, _, err := client.ReadMessage(); !websocket.IsCloseError(err, websocket.CloseNormalClosure) {
		t.Errorf("the client got %v", err)
	}

	_ = client.Close()
	if _, err := io.Copy(io.Discard, server); err != nil && !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Logf("the end: %v", err) // a reset also counts as closed
	}
}

// expire reads with a deadline in the past.
func expire(t *testing.T, c net.Conn) {
	t.Helper()
	if err := c.SetReadDeadline(time.Now().Add(time.Millisecond)); err != nil {
		t.Fatal(err)
	}
	if n, err := c.Read(make([]byte, 8)); n > 0 || !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Fatalf("read %d, %v, want a deadline", n, err)
	}

	if err := c.SetReadDeadline(time.Time{}); err != nil {
		t.Fatal(err)
	}
}

// TestReadResumesAfterTimeout checks read timeouts between messages, within a message,
// after a ping and within a frame header.
func TestReadResumesAfterTimeout(t *testing.T) {
	l := web(t, WebSocket{})
	server, client, _ := upgrade(t, l, "/mqtt", nil, "mqtt")
	raw := client.NetConn()
	write := func(b ...byte) {
		t.Helper()
		if _, err := raw.Write(b); err != nil {
			t.Fatal(err)
		}
	}

	read := func(want string) {
		t.Helper()
		got := make([]byte, len(want))
		if _, err := io.ReadFull(server, got); err != nil || string(got) != want {
			t.Fatalf("read %q, %v, want %q", got, err, want)
		}
	}

	expire(t, server)
	write(0x82, 0x82, 0, 0, 0, 0, 'a', 'b')
	read("ab")
	expire(t, server)
	write(0x82, 0x83, 0, 0, 0, 0, 'c') // the rest comes later
	read("c")
	expire(t, server)
	write('d', 'e')
	read("de")
	write(0x82)
	expire(t, server)
	write(0xfe, 0, 2, 0, 0)
	expire(t, server)
	write(0, 0, 'f', 'g')
	read("fg")

	pongs := make(chan string, 1)
	client.SetPongHandler(func(data string) error { pongs <- data; return nil })
	go func() { _, _, _ = client.ReadMessage() }() // ends with the connection
	if err := client.WriteControl(websocket.PongMessage, []byte("unasked"), time.Time{}); err != nil {
		t.Fatal(err)
	}
	if err := client.WriteControl(websocket.PingMessage, []byte("there?"), time.Time{}); err != nil {
		t.Fatal(err)
	}
	expire(t, server)
	next := make(chan string, 1)
	go func() {
		b := make([]byte, 1)
		n, _ := server.Read(b)
		next <- string(b[:n])
	}()

	if got := <-pongs; got != "there?" {
		t.Errorf("pong %q", got)
	}

	if err := client.WriteMessage(websocket.BinaryMessage, []byte("h")); err != nil {
		t.Fatal(err)
	}
	if got := <-next; got != "h" {
		t.Errorf("read %q behind the ping", got)
	}

	_ = client.Close()
	if _, err := server.Read(make([]byte, 1)); err == nil || errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("read after close: unexpected result %v", err)
	}
}

func TestWebSocketWithoutAPathAcceptsAny(t *testing.T) {
	l := listen(t, Options{WebSocket: &WebSocket{Subprotocols: []string{"mqtt"}}})
	for _, path := range []string{"/", "/mqtt", "/ws?token=1"} {
		if _, _, status := upgrade(t, l, path, nil, "mqtt"); status != http.StatusSwitchingProtocols {
			t.Errorf("status for %s: got %d, want 101", path, status)
		}
	}
}

func TestWebSocketCanBecomeIdleAfterEveryByte(t *testing.T) {
	server, client, _ := upgrade(t, web(t, WebSocket{}), "/mqtt", nil, "mqtt")
	long := strings.Repeat("c", 126)
	sent := slices.Concat(
		frame(0x02, []byte("ab")), frame(0x09|fin, []byte("ping")), frame(0x00, nil), frame(0x00|fin, []byte(long)),
		frame(0x02, nil), frame(0x0a|fin, nil), frame(0x00, []byte("de")), frame(0x00|fin, nil),
		frame(0x02|fin, nil), frame(0x02|fin, []byte("f")), frame(0x08|fin, normalClosure),
	)

	var got bytes.Buffer
	var readErr error
	for _, b := range sent {
		arrived := make(chan struct{})
		_ = server.SetReadDeadline(time.Time{})
		AfterInput(server, func() { close(arrived) })
		if _, err := client.NetConn().Write([]byte{b}); err != nil {
			t.Fatal(err)
		}
		<-arrived

		_ = server.SetReadDeadline(time.Now().Add(time.Millisecond))
		_, readErr = got.ReadFrom(server)
	}
	if readErr != nil { // a slow machine has missed the last deadline
		_ = server.SetReadDeadline(time.Now().Add(time.Minute))
		_, readErr = got.ReadFrom(server)
	}

	if want := "ab" + long + "def"; got.String() != want || readErr != nil {
		t.Errorf("stream: got %q and error %v, want %q", got.String(), readErr, want)
	}
}

// expiringReader lets the read deadline of its connection pass just after a read has failed.
type expiringReader struct{ net.Conn }

func (r expiringReader) Read(b []byte) (int, error) {
	n, err := r.Conn.Read(b)
	if err != nil {
		_ = r.SetReadDeadline(time.Unix(1, 0))
	}
	return n, err
}

// A reader that got a timeout instead of the end would wait for input, be woken at once, and so spin for ever.
func TestWebSocketReportsItsEndWhenTheDeadlinePassesAtThatMoment(t *testing.T) {
	l := web(t, WebSocket{})
	sent := slices.Concat(frame(0x02, []byte("ab")), frame(0x09|fin, []byte("ping")), frame(0x00|fin, []byte("cd")))

	for length := range len(sent) + 1 {
		server, client, _ := upgrade(t, l, "/mqtt", nil, "mqtt")
		ws := server.(*wsConn)
		ws.in.Reset(expiringReader{ws.Conn})

		socket := client.NetConn().(*net.TCPConn)
		_, err := socket.Write(sent[:length])
		if err := errors.Join(err, socket.CloseWrite()); err != nil {
			t.Fatal(err)
		}

		if _, err := io.ReadAll(server); err != nil {
			t.Errorf("read of a stream that ends after %d bytes: got the error %v, want its end", length, err)
		}
	}
}
