package stomp

import (
	"bufio"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/ports"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/stomptest"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

func TestHighestCommonVersionIsChosen(t *testing.T) {
	for offered, chosen := range map[string]string{"": "1.0", "1.1": "1.1", "1.0,1.1,1.2": "1.2", "1.2, 1.1": "1.2", "1.1,9.9": "1.1"} {
		connected, err := open(t, shared.STOMP).Connect(soon(t), "accept-version", offered)
		harness.Must(t, err)
		want(t, "version for "+offered, connected.Headers["version"], chosen)
	}
}

func TestRefusedConnectGetsAnErrorAndIsClosed(t *testing.T) {
	for frame, message := range map[string]string{
		stomptest.Encode("CONNECT", "", "accept-version", "9.9"):                "Version mismatch",
		stomptest.Encode("CONNECT", "", "login", "nobody", "passcode", "wrong"): "Bad CONNECT",
		stomptest.Encode("STOMP", "", append(guest, "host", "localhost")...):    "Bad CONNECT",
		stomptest.Encode("SEND", "x", "destination", "/queue/before-the-login"): "Illegal command",
	} {
		c := open(t, shared.STOMP)
		c.write(frame)

		c.expectError(message)
		c.expectClosed()
	}
}

// write sends raw bytes. The broker may close the connection before it has read them all.
func (c *client) write(bytes string) { _, _ = io.WriteString(c.socket, bytes) }

func TestHostSelectsTheTenant(t *testing.T) {
	tenant := harness.Name("tenant")
	shared.API().Must(t, "PUT", "vhosts/"+tenant, nil)
	shared.API().Must(t, "PUT", "permissions/"+tenant+"/guest", `{"configure": ".*", "write": ".*", "read": ".*"}`)

	dial(t, shared, "host", tenant).publish("/queue/in-a-tenant", "x")

	shared.API().Must(t, "GET", "queues/"+tenant+"/in-a-tenant", nil)
	want(t, "ready messages in the default tenant", ready(t, shared, "in-a-tenant"), -1)
}

func TestScriptNeedNotWaitForAnyAnswer(t *testing.T) {
	_, login := addUser(t, shared, ".*", ".*", ".*")
	queue := harness.Name("script")
	c := open(t, shared.STOMP)

	c.write(stomptest.Encode("CONNECT", "", login...) + strings.Repeat(stomptest.Encode("SEND", "x", "destination", queue), 3))
	harness.Must(t, c.socket.(*net.TCPConn).CloseWrite())

	awaitReady(t, shared, queue, 3)
}

func TestBadInputGetsAnErrorAndIsClosed(t *testing.T) {
	const send = "SEND\ndestination:/topic/a\n"
	for name, tc := range map[string]struct {
		loggedIn       bool
		input, message string
	}{
		"announced body before the login": {false, "CONNECT\ncontent-length:4000000000\n\n", "Frame too large"},
		"long header before the login":    {false, "CONNECT\na:" + strings.Repeat("x", 1<<20), "Frame too large"},
		"many headers before the login":   {false, "CONNECT\n" + strings.Repeat("a:\n", 100) + "\n\x00", "Frame too large"},
		"HTTP request":                    {false, "GET / HTTP/1.1\r\nno colon\r\n\r\n", "Bad frame"},
		"announced body":                  {true, send + "content-length:99999999999999999999999\n\n", "Frame too large"},
		"many headers":                    {true, send + strings.Repeat("a:b\n", 2000) + "\n\x00", "Frame too large"},
		"endless body":                    {true, send + "\n" + strings.Repeat("x", 17<<20), "Frame too large"},
		"body beyond its length":          {true, send + "content-length:1\n\nxx\x00", "Bad frame"},
		"no empty line":                   {true, send + "\x00", "Bad frame"},
	} {
		t.Run(name, func(t *testing.T) {
			c := open(t, shared.STOMP)
			if tc.loggedIn {
				c = dial(t, shared)
			}

			c.write(tc.input)

			c.expectError(tc.message)
			c.expectClosed()
		})
	}
}

func TestWrongRequestGetsAnErrorAndTheConnectionStays(t *testing.T) {
	c := dial(t, shared)
	c.call("BEGIN", "transaction", "open")

	for _, tc := range []struct{ frame, message string }{
		{"SEND destination /topic/a/b", "Invalid destination"},
		{"SEND destination /queue/", "Invalid destination"},
		{"SEND destination /exchange", "Invalid destination"},
		{"SEND destination /temp-queue/a", "Invalid destination"},
		{"SEND destination /topic/a message-id 1", "Invalid header"},
		{"SEND destination /queue/ttl x-message-ttl soon", "Invalid header"},
		{"SEND destination /topic/a transaction unknown", "Bad transaction"},
		{"SEND", "Missing destination"},
		{"SUBSCRIBE destination /user/queue/a id 0", "Unknown destination"},
		{"SUBSCRIBE destination /topic/a id 0 ack individual", "Invalid header"},
		{"SUBSCRIBE destination /topic/a durable true", "Missing Header"},
		{"UNSUBSCRIBE id unknown", "No subscription found"},
		{"ACK id unknown", "Subscription not found"},
		{"BEGIN transaction open", "Bad transaction"},
		{"COMMIT", "Missing transaction"},
		{"CONNECT", "Bad command"},
	} {
		words := strings.Fields(tc.frame + " receipt r")
		c.send(words[0], "", words[1:]...)
		want(t, "receipt-id after "+tc.frame, c.expectError(tc.message).Headers["receipt-id"], "r")
	}
	c.publish("/topic/a", "x")
}

func TestHeartbeatsFlowAndASilentClientIsClosed(t *testing.T) {
	slow.Skip(t)
	socket, err := net.Dial("tcp", shared.STOMP)
	harness.Must(t, err)
	defer socket.Close()
	harness.Must(t, socket.SetDeadline(time.Now().Add(harness.Timeout)))

	_, err = io.WriteString(socket, stomptest.Encode("CONNECT", "", "accept-version", "1.2", "heart-beat", "1500,10"))
	harness.Must(t, err)
	r := bufio.NewReader(socket)
	connected, err := stomptest.ReadFrame(r)
	harness.Must(t, err)
	rest, err := io.ReadAll(r)
	harness.Must(t, err)

	want(t, "heart-beat", connected.Headers["heart-beat"], "1000,1000")
	if !strings.HasPrefix(string(rest), "\n\n") || !strings.Contains(string(rest), "heart-beat timeout") {
		t.Errorf("a silent client got %q, want heart-beats and then an error about its own", rest)
	}
}

func TestPermissionsApply(t *testing.T) {
	_, login := addUser(t, shared, "^stomp-subscription-", "^stomp-subscription-", `^(stomp-subscription-|amq\.topic)`)
	dial(t, shared, login...).subscribe("/topic/a")

	for _, request := range [][2]string{{"SEND", "/topic/a"}, {"SUBSCRIBE", "/queue/a"}, {"SEND", "/queue/a"}, {"SEND", "/amq/queue/a"}} {
		c := dial(t, shared, login...)
		c.send(request[0], "", "destination", request[1], "id", "0")
		c.expectError("access_refused")
		c.expectClosed()
	}
}

func TestNoDestinationGetsAroundAPermission(t *testing.T) {
	queue := harness.Name("secret")
	dial(t, shared).publish(queue, "x")
	user, login := addUser(t, shared, "^stomp-subscription-", "^stomp-subscription-", `^(stomp-subscription-|amq\.topic)`)
	shared.API().Must(t, "PUT", "topic-permissions/%2F/"+user, `{"exchange": "amq.topic", "write": "^$", "read": "^public$"}`)

	for _, request := range [][]string{
		{"SUBSCRIBE", "destination", "/amq/queue/" + queue},
		{"SUBSCRIBE", "destination", "/amq/queue/" + queue, "x-stream-offset", "first"},
		{"SUBSCRIBE", "destination", "/reply-queue/" + queue},
		{"SUBSCRIBE", "destination", "/reply-queue/$share/g/" + queue},
		{"SUBSCRIBE", "destination", "/topic/#"},
		{"SUBSCRIBE", "destination", "/exchange/amq.topic/private"},
		{"SUBSCRIBE", "destination", "/exchange/amq.direct/public"},
		{"SUBSCRIBE", "destination", "/topic/public", "x-queue-name", queue, "durable", "true", "auto-delete", "false"},
		{"SUBSCRIBE", "destination", "/topic/public", "x-dead-letter-exchange", "", "x-dead-letter-routing-key", queue},
		{"SEND", "destination", "/reply-queue/" + queue},
		{"SEND", "destination", "/topic/public", "reply-to", "/temp-queue/r"},
	} {
		c := dial(t, shared, login...)
		c.send(request[0], "", append(request[1:], "id", "0", "receipt", "r")...)

		want(t, "the answer to "+strings.Join(request, " "), c.expect("ERROR").Headers["message"], "access_refused")
		c.expectClosed()
	}
	awaitReady(t, shared, queue, 1)
}

func TestRevocationClosesTheConnection(t *testing.T) {
	reader, readerLogin := addUser(t, shared, ".*", ".*", ".*")
	deleted, deletedLogin := addUser(t, shared, ".*", ".*", ".*")
	subscriber, idle := dial(t, shared, readerLogin...), dial(t, shared, deletedLogin...)
	subscriber.subscribe("/queue/" + harness.Name("revoked"))

	shared.API().Must(t, "PUT", "permissions/%2F/"+reader, `{"configure": ".*", "write": ".*", "read": "^$"}`)
	shared.API().Must(t, "DELETE", "users/"+deleted, nil)

	subscriber.expectError("access_refused")
	subscriber.expectClosed()
	idle.expectError("connection_forced")
	idle.expectClosed()
}

func TestClientCertificateNamesTheUser(t *testing.T) {
	ca, address := harness.NewAuthority(t), ports.Address(t)
	b, _ := harness.StartSecure(t, ca, "--stomp-tls-listen", address, "--stomp-client-auth", "require")
	user, _ := addUser(t, b.Addresses, ".*", ".*", ".*")

	connect := func(certificates ...string) error {
		socket, err := tls.Dial("tcp", address, ca.Trust(certificates...))
		if err == nil {
			_, err = over(t, socket).Connect(soon(t))
		}
		return err
	}

	harness.Must(t, connect(user))
	wait.Contains(t, "connections", `"user":"`+user+`"`, func() string { return b.API().Must(t, "GET", "connections", nil) })
	if _, isRefusal := errors.AsType[*stomptest.Frame](connect("stranger")); !isRefusal {
		t.Error("the certificate of an unknown user got no ERROR frame, want one")
	}
	want(t, "a client without a certificate is refused", connect() != nil, true)
}

func TestProxyHeaderGivesTheClientsAddress(t *testing.T) {
	b := harness.StartSTOMP(t, "--stomp-proxy-protocol", "required", "--proxy-trusted", "127.0.0.0/8")
	_, login := addUser(t, b.Addresses, ".*", ".*", ".*")
	connect := func(headers ...string) error {
		c := open(t, b.STOMP)
		c.write("PROXY TCP4 192.0.2.7 192.0.2.1 4711 61613\r\n")
		_, err := c.Connect(soon(t), headers...)
		return err
	}

	harness.Must(t, connect(login...))

	wait.Contains(t, "connections", `"peer_host":"192.0.2.7"`, func() string { return b.API().Must(t, "GET", "connections", nil) })
	want(t, "guest is refused from another machine", connect(guest...) != nil, true)
	want(t, "no login is refused from another machine", connect() != nil, true)
}

func TestOperatorsSeeConnectionsAndFrames(t *testing.T) {
	slow.Skip(t)
	b := harness.StartSTOMP(t)
	user, login := addUser(t, b.Addresses, ".*", ".*", ".*")
	c := dial(t, b.Addresses, login...)
	c.subscribe("/queue/invoices", "id", "billing", "ack", "client", "prefetch-count", "7")
	c.publish("/queue/invoices", "invoice 4711")

	for _, page := range [][2]string{
		{"connections", `"protocol":"STOMP 1.2"`},
		{"consumers", `"consumer_tag":"T_billing"`},
		{"consumers", `"prefetch_count":7`},
		{"health/checks/protocol-listener/stomp", `"status":"ok"`},
		{"/metrics", `trivium_messages_received_total{protocol="stomp"} 1`},
	} {
		wait.Contains(t, page[0], page[1], func() string { return b.API().Must(t, "GET", page[0], nil) })
	}
	shared.API().Must(t, "GET", "health/checks/protocol-listener/web-stomp", nil)

	go func() {
		for t.Context().Err() == nil {
			if socket, err := net.Dial("tcp", b.STOMP); err == nil {
				traced := stomptest.NewClient(socket)
				_, _ = traced.Connect(t.Context(), append(login, "Authorization", "a long secret")...) // the trace shows a failure
				_ = traced.Call(t.Context(), "SEND", "traced", "destination", "/topic/a")
				_ = socket.Close()
			}
			<-time.After(50 * time.Millisecond)
		}
	}()
	trace := wait.Value(t, "a trace of a whole connection", func() string {
		return harness.ExpectOutput(t, 0, []string{"trace", "--of-user", user, "--duration", "500ms", "--url", "http://" + b.HTTP})
	}, func(trace string) bool {
		return strings.Contains(trace, "passcode") && strings.Contains(trace, `payload="traced"`) && strings.Contains(trace, "RECEIPT")
	})
	if strings.Contains(trace, "a long secret") {
		t.Errorf("the trace shows a password, want it hidden:\n%s", trace)
	}
}

func TestShutdownTellsTheClients(t *testing.T) {
	b := harness.StartSTOMP(t)
	c := dial(t, b.Addresses)
	c.subscribe("/topic/a")

	want(t, "exit code", b.Stop(), 0)

	c.expectError("connection_forced")
	c.expectClosed()
}
