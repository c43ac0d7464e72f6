package shovels

import (
	"encoding/json"
	"net/http"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

func TestDeletedShovelUnbindsItsRemoteQueueAndKeepsABacklog(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	for _, backlog := range [][]string{nil, five} {
		a, c := guest(t, shared), dial(t, shared)
		name, from := harness.Name("shovel"), c.fanout()
		to, _ := a.fullQueue(c)
		bindings := func() (list []struct{ Destination string }) {
			body := a.Must(t, "GET", "exchanges/%2F/"+from+"/bindings/source", nil)
			harness.Must(t, json.Unmarshal([]byte(body), &list))
			return list
		}

		value := object{"src-uri": amqpURI(shared), "src-exchange": from, "dest-queue": to}
		a.Must(t, "PUT", "parameters/shovel/%2F/"+name, object{"value": value})
		a.await(name, "an open source", func(s status) bool { return s.Lag != nil })
		wait.Equal(t, "bindings of the running shovel", 1, func() int { return len(bindings()) })
		queue := bindings()[0].Destination
		c.publish(from, "", backlog...)
		a.await(name, "the backlog", func(s status) bool { return s.Lag != nil && *s.Lag == len(backlog) })

		said := "discarding 0 messages"
		if backlog != nil {
			said = "leaving 5 messages at the other broker"
		}
		trivium(t, shared, 0, said, "shovel", "delete", name)

		wait.Equal(t, "bindings of the deleted shovel", 0, func() int { return len(bindings()) })
		if backlog != nil {
			wait.Equal(t, "messages in the queue", len(backlog), func() int { return c.length(queue) })
			continue
		}
		wait.Equal(t, "status of the empty queue", http.StatusNotFound, func() int { return a.Status(t, "GET", "queues/%2F/"+queue) })
	}
}

func TestNewShovelResumesTheNamedSessionOfADeletedOne(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	a, c := guest(t, shared), dial(t, shared)
	name, to := harness.Name("shovel"), c.queue(nil)
	value := object{"src-uri": "mqtt://" + shared.MQTT + "?client_id=" + name, "src-topic": name, "dest-queue": to}
	a.Must(t, "PUT", "parameters/shovel/%2F/"+name, object{"value": value})
	a.awaitState(name, "running")

	a.Must(t, "DELETE", statusPath(name), nil)
	c.publish("amq.topic", name, "in between")
	a.shovel(value)

	c.expect(to, "in between")
}
