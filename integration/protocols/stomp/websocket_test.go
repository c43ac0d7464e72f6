package stomp

import (
	"bufio"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/gorilla/websocket"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/stomptest"
)

// page is a WebSocket connection to the shared broker, as a web page would open it.
type page struct {
	*websocket.Conn
	t *testing.T
}

// openPage returns the status of the upgrade, and the connection if it has succeeded.
func openPage(t *testing.T, host, origin string, subprotocols ...string) (p page, status int) {
	t.Helper()
	dialer := websocket.Dialer{Subprotocols: subprotocols}
	conn, response, err := dialer.Dial("ws://"+sharedWebSocket+"/ws", http.Header{"Host": {host}, "Origin": {origin}})
	if response == nil {
		t.Fatal(err)
	}

	if err == nil {
		t.Cleanup(func() { _ = conn.Close() })
		harness.Must(t, conn.SetReadDeadline(time.Now().Add(harness.Timeout)))
	}
	return page{conn, t}, response.StatusCode
}

// ask sends a frame as text, and returns the answer.
func (p page) ask(command string, headers ...string) *stomptest.Frame {
	p.t.Helper()
	harness.Must(p.t, p.WriteMessage(websocket.TextMessage, []byte(stomptest.Encode(command, "", headers...))))
	f, _ := p.next()
	return f
}

// next returns the frame in the next message, which must hold exactly one, and the message's type.
func (p page) next() (f *stomptest.Frame, messageType int) {
	p.t.Helper()
	messageType, message, err := p.NextReader()
	harness.Must(p.t, err)

	r := bufio.NewReader(message)
	f, err = stomptest.ReadFrame(r)
	harness.Must(p.t, err)
	rest, _ := r.ReadString(0) // it fails at the end of the message
	want(p.t, "the rest of the message", rest, "\n")
	return f, messageType
}

func TestPageGetsOneMessageForEachFrame(t *testing.T) {
	for _, offered := range [][]string{{"v10.stomp", "v11.stomp", "v12.stomp"}, nil} {
		p, _ := openPage(t, "localhost", "http://localhost:3000", offered...)
		want(t, "a subprotocol is chosen", p.Subprotocol() == "v12.stomp", offered != nil)
		want(t, "answer", p.ask("CONNECT", guest...).Command, "CONNECTED")

		// The backlog is delivered in batches.
		c, queue := dial(t, shared), harness.Name("page")
		bodies := []string{"grüße", "\xff\x00", "", strings.Repeat("x", 5000), "\n\n", strings.Repeat("y", 40_000)}
		for i := range 200 {
			c.send("SEND", bodies[i%len(bodies)], "destination", queue)
		}
		c.call("DISCONNECT")
		want(t, "answer", p.ask("SUBSCRIBE", "destination", queue, "id", "0", "receipt", "r").Command, "RECEIPT")

		for i := range 200 {
			f, messageType := p.next()
			want(t, "the body is unchanged", f.Body == bodies[i%len(bodies)], true)
			want(t, "the message is binary", messageType == websocket.BinaryMessage, f.Body == "\xff\x00")
		}
	}
}

func TestForeignPageCannotUseALoginThatRestsOnItsAddress(t *testing.T) {
	const stranger = "evil.example.com"
	_, login := addUser(t, shared, ".*", ".*", ".*")
	_, status := openPage(t, "localhost", "http://"+stranger)
	want(t, "status for a foreign origin", status, http.StatusForbidden)

	for name, tc := range map[string]struct {
		host, origin string
		login        []string
		answer       string
	}{
		"rebound name, guest":       {stranger, "http://" + stranger, guest, "ERROR"},
		"rebound name, no login":    {stranger, "http://" + stranger, nil, "ERROR"},
		"rebound name, real secret": {stranger, "http://" + stranger, login, "CONNECTED"},
		"listed origin":             {"broker.example.com", allowedOrigin, guest, "CONNECTED"},
	} {
		p, _ := openPage(t, tc.host, tc.origin)
		want(t, name, p.ask("CONNECT", tc.login...).Command, tc.answer)
	}
}

func TestOversizedMessageOfAPageGetsAnError(t *testing.T) {
	p, _ := openPage(t, "localhost", "http://localhost")

	want(t, "answer", p.ask("CONNECT", "passcode", strings.Repeat("x", 40<<10)).Headers["message"], "Frame too large")
}
