package amqp10

import (
	"net/url"
	"testing"

	amqp "github.com/Azure/go-amqp"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/protocols/amqp10/wire"
)

func TestLoginsTenantsAndPermissions(t *testing.T) {
	api, name := shared.API(), harness.Name("user")
	api.Must(t, "PUT", "/api/vhosts/"+name, map[string]any{})
	api.Must(t, "PUT", "/api/users/"+name, map[string]any{"password": "secret", "tags": ""})
	api.Must(t, "PUT", "/api/permissions/"+name+"/"+name, map[string]any{
		"configure": "^mine",
		"write":     "^amq.default$",
		"read":      "^$",
	})

	as := func(password, host string) *amqp.ConnOptions {
		return &amqp.ConnOptions{SASLType: amqp.SASLTypePlain(name, password), HostName: host}
	}

	_, err := amqp.Dial(soon(t), "amqp://"+shared.AMQP, as("wrong", "vhost:"+name))
	want(t, "a wrong password is refused", err != nil, true)
	if conn, err := amqp.Dial(soon(t), "amqp://"+shared.AMQP, as("secret", "localhost")); err == nil {
		harness.Receive(t, closed(conn))
		want(t, "another tenant", condition(conn.Err()), amqp.ErrCondUnauthorizedAccess)
	}

	c := dial(t, shared, func(o *amqp.ConnOptions) { *o = *as("secret", "vhost:"+name) })
	c.expect(201, "PUT", "/queues/mine", nil)
	c.expect(403, "PUT", "/exchanges/", nil)

	// As in RabbitMQ, a missing permission ends the session.
	session := func() *client {
		return dial(t, shared, func(o *amqp.ConnOptions) { *o = *as("secret", "vhost:"+name) })
	}
	_, err = session().tryManage("PUT", "/queues/other", nil)
	want(t, "declaration without configure", condition(err), amqp.ErrCondUnauthorizedAccess)

	_, err = session().NewReceiver(soon(t), "/queues/mine", nil)
	want(t, "receiver without read", condition(err), amqp.ErrCondUnauthorizedAccess)
	_, err = session().NewSender(soon(t), "/exchanges/amq.direct", nil)
	want(t, "sender without write", condition(err), amqp.ErrCondUnauthorizedAccess)

	s := c.sender("/queues/mine")
	from := func(user string) *amqp.Message {
		return &amqp.Message{Value: "", Properties: &amqp.MessageProperties{UserID: []byte(user)}}
	}
	want(t, "own user-id", c.send(s, from(name)), "accepted")
	want(t, "another user-id", condition(s.Send(soon(t), from("guest"), nil)), amqp.ErrCondUnauthorizedAccess)
	want(t, "messages", c.ready("mine"), 1)

	wait.Contains(t, "connections", `"AMQP 1.0"`, func() string {
		return api.Must(t, "GET", "/api/vhosts/"+name+"/connections", nil)
	})
	dial(t, shared, func(o *amqp.ConnOptions) { o.SASLType = amqp.SASLTypeAnonymous() }).declare(nil)
}

func TestRevokedPermissionDetachesAnIdleSender(t *testing.T) {
	b := harness.Start(t)
	raw := dialRawAt(t, b.Addresses, 100)
	raw.attachSender(0, "/exchanges/amq.direct/key")

	b.API().Must(t, "PUT", "permissions/%2F/guest", `{"configure":".*","write":"^$","read":".*"}`)
	want(t, "condition", raw.expectError(wire.KindDetach), "amqp:unauthorized-access")
}

func TestMissingTenantFailsTheOpen(t *testing.T) {
	raw := connectRaw(t, shared, "vhost:missing")
	var open wire.Open
	harness.Must(t, open.Parse(raw.expect(wire.KindOpen)))

	failed, _ := open.Properties.Get("amqp:connection-establishment-failed").Bool()
	want(t, "the open frame announces the failure", failed, true)
	want(t, "the close frame has arrived with it", raw.frames.Ready(), true)
	want(t, "condition", raw.expectError(wire.KindClose), "amqp:not-found")
}

// closed returns a channel that has a value once conn is closed.
func closed(conn *amqp.Conn) <-chan bool {
	done := make(chan bool, 1)
	go func() {
		<-conn.Done()
		done <- true
	}()
	return done
}

func TestManagementOfExchangesAndBindings(t *testing.T) {
	c := dial(t, shared)
	exchange, queue := harness.Name("exchange"), c.declare(nil)
	c.expect(200, "PUT", queueAddress(queue), nil)
	c.expect(409, "PUT", queueAddress(queue), map[string]any{"auto_delete": true})
	c.expect(204, "PUT", "/exchanges/"+exchange, map[string]any{"type": "direct"})
	c.expect(400, "PUT", "/exchanges/other", map[string]any{"type": "unknown"})

	const key = "a b;c+d/e"
	c.expect(204, "POST", "/bindings", map[string]any{
		"source":            exchange,
		"destination_queue": queue,
		"binding_key":       key,
		"arguments":         map[string]any{"n": 1},
	})

	s := c.sender("/exchanges/" + exchange + "/" + url.PathEscape(key))
	want(t, "with the binding", c.send(s, text("")), "accepted")

	list := c.expect(200, "GET", "/bindings?src="+exchange+"&dstq="+queue+"&key="+url.QueryEscape(key), nil).([]any)
	if len(list) != 1 {
		t.Fatalf("got the bindings %v, want one", list)
	}
	c.expect(204, "DELETE", list[0].(map[string]any)["location"].(string), nil)
	want(t, "without the binding", c.send(s, text("")), "released")

	c.expect(204, "DELETE", "/exchanges/"+exchange, nil)
	want(t, "deleted messages", c.expect(200, "DELETE", queueAddress(queue), nil).(map[string]any)["message_count"],
		any(uint64(1)))
	c.expect(404, "GET", queueAddress(queue), nil)
}

// RabbitMQ's Java client unbinds the entry whose arguments equal its own, in their types too.
func TestJavaClientFindsABindingWithAnIntOrALong(t *testing.T) {
	c := dial(t, shared, func(o *amqp.ConnOptions) { o.Properties = map[string]any{"platform": "Java"} })
	queue := c.declare(nil)
	listing := "/bindings?src=amq.direct&dstq=" + queue + "&key=k"

	for _, n := range []any{int32(1), int64(1), int64(1 << 40)} {
		c.expect(204, "POST", "/bindings", map[string]any{
			"source":            "amq.direct",
			"destination_queue": queue,
			"binding_key":       "k",
			"arguments":         map[string]any{"n": n},
		})
		for _, entry := range c.expect(200, "GET", listing, nil).([]any) {
			binding := entry.(map[string]any)
			if binding["arguments"].(map[string]any)["n"] == n {
				c.expect(204, "DELETE", binding["location"].(string), nil)
			}
		}

		if left := c.expect(200, "GET", listing, nil).([]any); len(left) > 0 {
			t.Fatalf("after unbinding with %T(%v): got the bindings %v, want none", n, n, left)
		}
	}
}

func TestShutdownClosesConnectionsAndKeepsAcceptedMessages(t *testing.T) {
	b := harness.Start(t)
	c := dial(t, b.Addresses)
	queue := c.declare(nil)
	c.publish(queue, &amqp.Message{Header: &amqp.MessageHeader{Durable: true, Priority: 4}, Value: int64(7)})
	c.receive(c.receiver(queueAddress(queue), nil))

	want(t, "exit status", b.Stop(), 0)
	harness.Receive(t, closed(c.conn))
	want(t, "condition", condition(c.conn.Err()), amqp.ErrCondConnectionForced)

	b.Run()
	c = dial(t, b.Addresses)
	want(t, "unsettled message", c.receive(c.receiver(queueAddress(queue), nil)).Value, any(int64(7)))
}
