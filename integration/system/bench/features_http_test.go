package bench

import (
	"fmt"
	"strings"

	"github.com/trivium-mq/trivium/integration/system/bench/results"
)

var httpFeatures = []feature{
	{"http-definitions", 4, results.RabbitMQ, httpDefinitions},
	{"http-messages", 10, results.RabbitMQ, httpMessages},
	{"http-users", 10, results.RabbitMQ, httpUsers},
	{"http-connections", 10, results.RabbitMQ, httpConnections},
	{"http-many-queues", 200, "", httpManyQueues},
	{"http-many-bindings", 10_000, "", httpManyBindings},
}

// object is a JSON object.
type object = map[string]any

// definitions returns a file with the quorum queues q0, q1 and so on, and with bindings from amq.topic to them in turn.
func (r *featureRun) definitions(queues, bindings int) object {
	queueList, bindingList := []object{}, []object{}
	for _, name := range numbered("q%d", queues) {
		queueList = append(queueList, object{
			"vhost":       r.tenant,
			"name":        name,
			"durable":     true,
			"auto_delete": false,
			"arguments":   object{"x-queue-type": "quorum"},
		})
	}
	for i, key := range numbered("customer.%d.*", bindings) {
		bindingList = append(bindingList, object{
			"vhost":            r.tenant,
			"source":           "amq.topic",
			"routing_key":      key,
			"arguments":        object{},
			"destination":      fmt.Sprint("q", i%queues),
			"destination_type": "queue",
		})
	}
	return object{"queues": queueList, "bindings": bindingList}
}

func httpDefinitions(r *featureRun, n int) {
	last := fmt.Sprintf(`"q%d"`, n-1)
	r.measure("Import N queues with five bindings each", func() { r.call("POST", "definitions", r.definitions(n, 5*n)) })
	r.measure("Export them", func() { r.expect(r.call("GET", "definitions/{tenant}", nil), last) })
	r.measure("List N queues", func() { r.expect(r.call("GET", "queues/{tenant}", nil), last) })
	r.measure("Set a policy for N queues", func() {
		r.call("PUT", "policies/{tenant}/short", `{"pattern":"^q","apply-to":"queues","definition":{"max-length":1000}}`)
	})
	r.measure("Delete a tenant with N queues", func() { r.call("DELETE", "vhosts/{tenant}", nil) })
}

func httpMessages(r *featureRun, n int) {
	r.declare("jobs")
	r.measure("Publish N, one at a time", func() {
		for range n {
			r.call("POST", "exchanges/{tenant}/amq.default/publish",
				`{"properties":{"delivery_mode":2},"routing_key":"jobs","payload":"job","payload_encoding":"string"}`)
		}
	})

	get := func(mode string) func() {
		return func() {
			body := r.call("POST", "queues/{tenant}/jobs/get", object{"count": n, "ackmode": mode, "encoding": "auto"})
			if got := strings.Count(body, `"payload":`); got != n {
				r.Fatalf("got %d messages, want %d", got, n)
			}
		}
	}
	r.measure("Get and requeue N in one request", get("ack_requeue_true"))
	r.measure("Take N in one request", get("ack_requeue_false"))
}

func httpUsers(r *featureRun, n int) {
	names := numbered(r.tenant+"-%d", n)
	var users, permissions []object
	for _, name := range names {
		users = append(users, object{"name": name, "password_hash": "", "tags": []string{}})
		permissions = append(permissions, object{"user": name, "vhost": r.tenant, "configure": "", "write": ".*", "read": ".*"})
	}

	r.measure("Import N users with permissions", func() {
		r.call("POST", "definitions", object{"users": users, "permissions": permissions})
	})
	r.measure("Delete N users in one request", func() { r.call("POST", "users/bulk-delete", object{"users": names}) })
}

func httpConnections(r *featureRun, n int) {
	var clients []*amqpClient
	for range n {
		clients = append(clients, r.dialAMQP(r.leader))
	}

	r.measure("Delete a tenant, and close its N connections", func() {
		r.call("DELETE", "vhosts/{tenant}", nil)
		for _, c := range clients {
			r.await("the end of a connection", c.conn.IsClosed)
		}
	})
}

func httpManyQueues(r *featureRun, n int) {
	last := fmt.Sprint("q", n-1)
	r.measure("Import N queues", func() { r.call("POST", "definitions", r.definitions(n, n)) })
	m := job(0)
	m.Body = []byte("order 4711")
	r.dialAMQP(r.leader).publish("", last, 1, m)

	r.measure("`find` in N queues", func() { r.expect(r.command(nil, "find", "4711"), last) })
	r.measure("`queue list` of N", func() { r.expect(r.command(nil, "queue", "list"), last) })
	r.measure("`status` with N queues", func() { r.command(nil, "status") })
	r.measure("Get a page of N queues, by depth", func() {
		r.expect(r.call("GET", "queues/{tenant}?page=1&page_size=100&sort=messages&sort_reverse=true", nil), last)
	})
	r.measure("Scrape the metrics of N queues", func() { r.call("GET", "/metrics/per-object", nil) })
	r.measure("Compare the definitions of N queues", func() { r.call("POST", "definitions-diff", r.definitions(n, n)) })
	r.measure("Set a policy for N queues", func() {
		r.call("PUT", "policies/{tenant}/short", `{"pattern":"^q","apply-to":"queues","definition":{"max-length":1000}}`)
	})
	r.measure("Delete a tenant with N queues", func() { r.call("DELETE", "vhosts/{tenant}", nil) })
}

func httpManyBindings(r *featureRun, n int) {
	file := r.definitions(100, n)
	r.measure("Import N bindings", func() { r.call("POST", "definitions", file) })
	r.measure("Get a page of N bindings", func() {
		r.expect(r.call("GET", "bindings/{tenant}?page=2&page_size=100", nil), "customer.")
	})
	r.measure("Explain a key that matches none of N bindings", func() {
		r.expect(r.call("GET", "route-test/{tenant}?exchange=amq.topic&routing_key=custmer.7.paid", nil), "customer.7.*")
	})
	r.measure("Delete a tenant with N bindings", func() { r.call("DELETE", "vhosts/{tenant}", nil) })
}
