package formats

import (
	"net/http"
	"slices"

	"github.com/eclipse/paho.mqtt.golang/packets"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/trivium-mq/trivium/metasvc/version"
)

// login opens an AMQP channel with the password "secret".
func (c *clients) login(user, tenant string) (*amqp.Channel, error) {
	conn, err := amqp.DialConfig("amqp://"+c.AMQP, amqp.Config{
		Vhost: tenant,
		SASL:  []amqp.Authentication{&amqp.PlainAuth{Username: user, Password: "secret"}},
	})

	if err != nil {
		return nil, err
	}
	c.Cleanup(func() { _ = conn.Close() })
	return conn.Channel()
}

func asCarol(c *clients) func(*packets.ConnectPacket) {
	return func(p *packets.ConnectPacket) {
		p.UsernameFlag, p.Username = true, c.name("carol")
		p.PasswordFlag, p.Password = true, []byte("secret")
	}
}

var adminStates = []state{
	{"users and roles", version.V1, func(c *clients) {
		c.api(http.MethodPut, "vhosts/shop@", `{"description": "a tenant", "default_queue_type": "quorum"}`)
		c.api(http.MethodPut, "roles/clerk@",
			`{"permissions": [{"vhost": "shop@", "configure": "^mine$", "write": "", "read": ""}]}`)
		c.api(http.MethodPut, "users/alice@", `{"password": "secret", "tags": "management", "roles": ["clerk@"]}`)
		c.api(http.MethodPut, "permissions/%2F/alice@", `{"configure": "", "write": "^w", "read": ".*"}`)
		c.api(http.MethodPut, "topic-permissions/%2F/alice@", `{"exchange": "amq.topic", "write": "^alice", "read": ".*"}`)
		c.api(http.MethodPut, "rules/shop@/alice@",
			`{"mqtt": [{"effect": "deny", "access": "read", "filter": "a/#", "except": ["a/b"]}, {"effect": "deny", "others": true}]}`)
		c.api(http.MethodPost, "rules/shop@/alice@",
			`{"acls": [{"effect": "deny", "access": "write", "resource": "topic", "name": "pay", "prefix": true}]}`)
	}, func(c *clients) {
		ch, err := c.login(c.name("alice"), c.name("shop"))
		c.must(err)
		_, err = ch.QueueDeclare("mine", true, false, false, false, nil)
		c.must(err)
		if _, err := ch.QueueDeclare("other", true, false, false, false, nil); err == nil {
			c.Error("declared a queue that the role does not allow")
		}
		c.await("queues/shop@/mine", `"type":"quorum"`)
		c.await("users/alice@/topic-permissions", `"write":"^alice"`)
		c.await("users/alice@/rules", `"except":["a/b"]`)
		c.await("users/alice@/rules", `"others":true`)
		c.await("users/alice@/rules", `{"effect":"deny","access":"write","resource":"topic","name":"pay","prefix":true}`)
		c.must(c.DialKafka(c.T, kgo.SASL(scram.Auth{User: c.name("alice"), Pass: "secret"}.AsSha256Mechanism())).Ping(c.context()))
	}},
	{"external identities", version.V1, func(c *clients) {
		ch, err := c.login(c.name("carol"), "/")
		c.must(err)
		_, err = ch.QueueDeclare(c.name("external"), true, false, false, false, amqp.Table{"x-dead-letter-exchange": "amq.topic"})
		c.must(err)
		c.connect("carol", false, asCarol(c)).subscribe(c.name("carol")+"/x", 1)
		c.api(http.MethodPut, "identities/ext:http:mallory@/revocation", "")
	}, func(c *clients) {
		c.await("identities", `"ext:http:carol@"`)
		c.connect("carol", true, asCarol(c))
		c.await("identities?revoked=true", `"ext:http:mallory@"`)
	}},
	{"quotas", version.V1, func(c *clients) {
		c.api(http.MethodPut, "vhosts/small@", `{}`)
		c.api(http.MethodPut, "quotas", `{"vhost": "small@", "limits": {"max-queues": 11, "max-stored-bytes": 1000012}}`)
		c.api(http.MethodPut, "quotas", `{"vhost": "small@", "each_user": true, "limits": {"max-message-rate": 13}}`)
	}, func(c *clients) {
		c.await("quotas/small@", `"limit":11`, `"limit":1000012`, `"limit":13`)
	}},
	{"policies", version.V1, func(c *clients) {
		c.api(http.MethodPut, "policies/%2F/short@",
			`{"pattern": "^short@$", "apply-to": "queues", "definition": {"max-length": 2}}`)
		c.api(http.MethodPut, "operator-policies/%2F/short@",
			`{"pattern": "^short@$", "apply-to": "queues", "definition": {"delivery-limit": 9}}`)
		c.declare("short", nil, "dropped", "1", "2")
		c.declare("paused", nil)
		c.api(http.MethodPost, "queues/%2F/paused@/pause", "")
	}, func(c *clients) {
		c.await("queues/%2F/short@", `"messages":2,`, `"policy":"short@"`)
		c.await("operator-policies/%2F/short@", `"delivery-limit":9`)
		c.queue("short").has("1", "2")
		c.await("queues/%2F/paused@", `"paused":true`)
	}},
	{"shovel", version.V1, func(c *clients) {
		source, target := c.declare("source", nil, "before"), c.declare("target", nil)
		c.api(http.MethodPut, "parameters/shovel/%2F/shovel@",
			`{"value": {"src-uri": "amqp://", "src-queue": "source@", "dest-uri": "amqp://", "dest-queue": "target@"}}`)
		target.get("before")
		source.commit(0)
		target.get("last")
	}, func(c *clients) {
		c.queue("source").publish("after")
		q := c.queue("target")
		var bodies []string
		for !slices.Contains(bodies, "after") {
			bodies = append(bodies, string(q.next().Body))
		}
		c.want("moved messages", slices.Compact(bodies), "before", "last", "after") // a crash can repeat the last one
	}},
}
