package shovels

import (
	"encoding/json"
	"net/http"
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

func TestShovelStopsAndStartsWithoutCountingDeliveries(t *testing.T) {
	t.Parallel()
	a, c := guest(t, shared), dial(t, shared)
	from, to := c.queue(amqp.Table{"x-queue-type": "quorum", "x-delivery-limit": 1}), c.queue(nil)
	name := harness.Name("shovel")
	trivium(t, shared, 0, "", "shovel", "set", name, "src-queue="+from,
		"dest-uri="+amqpURI(shared), "dest-exchange="+to, "dest-add-forward-headers=true")
	c.publish("", from, "1", "2")
	for range 3 {
		a.await(name, "no exchange", func(s status) bool { return strings.Contains(s.Reason, "no exchange") && *s.Lag == 2 })
		trivium(t, shared, 0, "", "shovel", "stop", name)
		wait.Equal(t, "the messages return", 2, func() int { return c.length(from) })
		trivium(t, shared, 0, "", "shovel", "start", name)
	}

	harness.Must(t, c.ExchangeDeclare(to, "direct", true, false, false, false, amqp.Table{"alternate-exchange": c.fanout(to)}))
	if d := c.expect(to, "1", "2")[0]; d.Headers["x-shovelled"] == nil {
		t.Errorf("headers: got %v, want x-shovelled", d.Headers)
	}
	a.await(name, "no lag", func(s status) bool { return s.idle() && s.Forwarded == 2 })

	trivium(t, shared, 0, name, "shovel", "list")
	trivium(t, shared, 0, "", "shovel", "delete", name)
	trivium(t, shared, 1, "shovel '"+name+"' not found", "shovel", "describe", name)
}

func TestShovelFollowsItsUsersPermissions(t *testing.T) {
	t.Parallel()
	a, c := guest(t, shared), dial(t, shared)
	from, to := c.queue(nil), c.queue(nil)
	user := a.addUser("policymaker", ".*")
	name := user.shovel(object{"src-queue": from, "dest-queue": to})
	c.publish("", from, "1")

	c.expect(to, "1")
	for _, only := range []string{from, to + "|amq.default"} {
		a.grant(user.User, "^("+only+")$")
		c.publish("", from, "2")
		a.await(name, "refused", func(s status) bool { return strings.Contains(s.Reason, "refused for user") })
		c.expect(to)
		a.grant(user.User, ".*")
		c.expect(to, "2")
		a.await(name, "no lag", status.idle)
	}

	a.addUser("policymaker", ".*").Expect(t, http.StatusUnauthorized, "POST", statusPath(name)+"/start", nil)
	a.addUser("management", ".*").Expect(t, http.StatusNotFound, "GET", statusPath(name), nil)
}

func TestShovelCopiesExchangesAndStreamsThroughAQueueOfItsOwn(t *testing.T) {
	t.Parallel()
	a, c := guest(t, shared), dial(t, shared)
	stream, to := c.queue(amqp.Table{"x-queue-type": "stream"}), c.queue(nil)
	c.publish("", stream, "old")
	fromStream := a.shovel(object{"src-queue": stream, "dest-queue": to, "src-consumer-args": fromFirst})
	c.expect(to, "old")

	fromExchange := a.shovel(object{"src-exchange": "amq.direct", "src-exchange-key": to, "dest-queue": to})
	c.publish("amq.direct", to, "new")
	c.expect(to, "new")

	for _, name := range []string{fromStream, fromExchange} {
		a.Must(t, "DELETE", "parameters/shovel/%2F/"+name, nil)
		if queues := a.Must(t, "GET", "queues?columns=name", nil); strings.Contains(queues, name+`"`) ||
			strings.Contains(queues, name+"/") {
			t.Errorf("queues after the deletion: got %s, want none of shovel %s", queues, name)
		}
	}
}

func TestShovelIsDeletedAfterItsMessages(t *testing.T) {
	t.Parallel()
	a, c := guest(t, shared), dial(t, shared)
	for _, uri := range []string{"amqp://", amqpURI(shared)} {
		for after, moved := range map[any]int{"queue-length": 3, "empty": 3, 2: 2} {
			from, to := c.queue(nil), c.queue(nil)
			c.publish("", from, numbers(0, 3)...)
			name := a.shovel(object{"src-uri": uri, "src-queue": from, "dest-queue": to, "src-delete-after": after})
			wait.Equal(t, "the deletion of the shovel", http.StatusNotFound, func() int {
				code, _ := a.Call(t, "GET", statusPath(name), nil)
				return code
			})
			c.expect(to, numbers(0, moved)...)
			c.expect(from, numbers(moved, 3)...)
		}
	}
}

func TestSecretsAreOnlyReadBackByAdministrators(t *testing.T) {
	t.Parallel()
	b := harness.Start(t)

	a, c := guest(t, b.Addresses), dial(t, b.Addresses)
	const secret = "hunter2"
	a.Must(t, "PUT", "users/peer", object{"password": secret, "tags": ""})
	a.grant("peer", ".*")
	from, to := c.queue(nil), c.queue(nil)
	value := object{"src-uri": "amqp://peer:" + secret + "@" + b.AMQP, "src-queue": from, "dest-uri": "amqp://", "dest-queue": to}

	a.addUser("policymaker", ".*").Expect(t, http.StatusUnauthorized, "PUT", "parameters/shovel/%2F/s", object{"value": value})
	name := a.shovel(value)
	a.awaitState(a.shovel(object{
		"src-uri":    []string{"amqp://nobody:" + secret + "@" + b.AMQP},
		"src-queue":  from,
		"dest-queue": to,
	}), "blocked")

	var shown []byte
	for _, uri := range []string{
		"amqp://u:" + secret + "/x@host",
		"amqp://u:1/" + secret + "@host",
		"http://u:" + secret + "@host",
	} {
		code, response := a.Call(t, "PUT", "parameters/shovel/%2F/bad",
			object{"value": object{"src-uri": uri, "src-queue": from, "dest-uri": "amqp://"}})
		shown = append(shown, response...)
		if code != http.StatusBadRequest {
			t.Errorf("URI %s: got status %d, want 400", uri, code)
		}
	}

	for _, path := range []string{"shovels", statusPath(name), "definitions"} {
		shown = append(shown, a.Must(t, "GET", path, nil)...)
	}
	policymaker := a.addUser("policymaker", ".*")
	for _, path := range []string{"parameters", "parameters/shovel/%2F/" + name} {
		shown = append(shown, policymaker.Must(t, "GET", path, nil)...)
		if got := a.Must(t, "GET", path, nil); !strings.Contains(got, `"src-uri":"`+value["src-uri"].(string)+`"`) {
			t.Errorf("%s for an administrator: got %s, want the URI as it was written", path, got)
		}
	}

	if all := string(shown) + b.Output(); strings.Contains(all, secret) {
		t.Errorf("got the password in a response or the log: %s", all)
	}

	export := json.RawMessage(a.Must(t, "GET", "definitions/%2F", nil))
	a.Must(t, "POST", "definitions/%2F", export) // it keeps the stored password
	c.publish("", from, "1")
	c.expect(to, "1")
	a.Must(t, "DELETE", statusPath(name), nil)
	a.Must(t, "POST", "definitions/%2F", export)
	if s := a.awaitState(name, "stopped"); !strings.Contains(s.Reason, "password") {
		t.Errorf("reason: got %q, want the missing password", s.Reason)
	}
	a.Expect(t, http.StatusBadRequest, "POST", statusPath(name)+"/start", nil)
}

func TestLocalShovelKeepsOrderAcrossALeaderKill(t *testing.T) {
	slow.Skip(t)
	t.Parallel()

	const count = 5000
	cluster := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3, Guest: true})
	c := dial(t, cluster.Nodes[0].Addresses)
	from, to := c.queue(nil), c.queue(nil)
	c.publish("", from, numbers(0, count)...)
	group, err := cluster.Nodes[0].QueueGroup(from)
	harness.Must(t, err)
	leader, err := cluster.GroupLeader(group, harness.Timeout)
	harness.Must(t, err)
	survivor := cluster.Nodes[0]
	if survivor == leader {
		survivor = cluster.Nodes[1]
	}
	a := guest(t, survivor.Addresses)
	name := a.shovel(object{"src-queue": from, "dest-queue": to, "src-prefetch-count": 50})
	before := a.await(name, "progress", func(s status) bool { return s.Forwarded > 0 })
	leader.Kill()
	t.Logf("killed the leader after %d messages", before.Forwarded)
	_, err = cluster.NextGroupLeader(group, leader, harness.Timeout)
	harness.Must(t, err)

	dial(t, survivor.Addresses).expectSequence(to, count, nil)
	a.await(name, "no lag", status.idle)
}

func TestShovelsOfOneNameInTwoTenantsEachGetAllMessages(t *testing.T) {
	t.Parallel()
	a, c := guest(t, shared), dial(t, shared)
	name := harness.Name("shovel")
	var targets []string
	for range 2 {
		vhost, to := harness.Name("vhost"), c.queue(nil)
		a.Must(t, "PUT", "vhosts/"+vhost, nil)
		a.Must(t, "PUT", "permissions/"+vhost+"/guest", object{"configure": ".*", "write": ".*", "read": ".*"})
		a.Must(t, "PUT", "parameters/shovel/"+vhost+"/"+name, object{"value": object{
			"src-uri":          "amqp://",
			"src-exchange":     "amq.direct",
			"src-exchange-key": name,
			"dest-uri":         "amqp://",
			"dest-queue":       to,
		}})
		targets = append(targets, to)
	}

	c.publish("amq.direct", name, numbers(0, 4)...)
	for _, to := range targets {
		c.expect(to, numbers(0, 4)...)
	}
}
