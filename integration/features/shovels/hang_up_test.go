package shovels

import (
	"bytes"
	"encoding/json"
	"io"
	"net"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
)

func TestTwoEndpointsCannotShareAClientID(t *testing.T) {
	t.Parallel()
	a, vhost := guest(t, shared), harness.Name("vhost")
	a.Must(t, "PUT", "vhosts/"+vhost, nil)
	a.Must(t, "PUT", "permissions/"+vhost+"/guest", object{"configure": ".*", "write": ".*", "read": ".*"})
	down := func(id string) object {
		return object{"src-uri": "mqtt://gw@peer.invalid?client_id=" + id, "src-topic": "down/#", "dest-protocol": "mqtt"}
	}
	up := func(id string) object {
		return object{"src-protocol": "mqtt", "src-topic": "up/#", "dest-uri": "mqtt://other@PEER.invalid:1883?client_id=" + id}
	}
	both := func(downID, upID string) object {
		return shovelFile(vhost, map[string]object{"down": down(downID), "up": up(upID)})
	}
	apply := func(file object) {
		var diff struct{ Confirmation string }
		harness.Must(t, json.Unmarshal([]byte(a.Must(t, "POST", "definitions-diff", file)), &diff))
		a.Must(t, "POST", "definitions-apply?confirmation="+diff.Confirmation, file)
	}

	a.refused("client_id", "POST", "definitions", both("a", "a"))
	a.refused("client_id", "POST", "definitions-apply", both("a", "a"))
	apply(both("a", "b"))
	a.refused("client_id", "PUT", "parameters/shovel/"+vhost+"/up", object{"value": up("a")})
	apply(both("b", "a"))

	otherVhost := up("b")
	otherVhost["dest-uri"] = "mqtt://site%3Agw@peer.invalid?client_id=b"
	a.Must(t, "PUT", "parameters/shovel/"+vhost+"/up", object{"value": otherVhost})
}

func TestStatusNamesATakeover(t *testing.T) {
	t.Parallel()
	a, c := guest(t, shared), dial(t, shared)
	for _, version := range []string{"5", "3.1.1"} {
		id := harness.Name("gateway")
		uri := "mqtt://guest:guest@" + shared.MQTT + "?version=" + version + "&client_id=" + id
		name := a.webhook(object{"src-uri": uri, "src-topic": id, "dest-queue": c.queue(nil)})
		a.awaitState(name, "running")

		if client, _, err := shared.OpenMQTT(id); err == nil { // the shovel may take the session back at once
			client.Disconnect(0)
		}

		a.await(name, "a takeover", func(s status) bool { return strings.Contains(s.LastError, "takeover") })
	}
}

func TestMessageOnWhichMosquittoHangsUpHoldsUpNoOtherTopic(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	harness.NeedProgram(t, "mosquitto")
	a, root, peer := guest(t, shared), harness.Name("dev"), harness.StartMosquitto(t, "max_packet_size 131072")
	name := a.webhook(with(fromFilter(root+"/#"), object{"dest-uri": "mqtt://" + peer.MQTT + "?version=3.1.1"}))

	a.publishMQTT(root+"/photo", strings.Repeat("x", 200000))
	a.await(name, "the held message", func(s status) bool { return strings.Contains(s.Reason, "/photo") && s.DeadLettered == 0 })
	a.publishMQTT(root+"/reading", "1")

	a.await(name, "a dead letter and the reading", func(s status) bool { return s.DeadLettered == 1 && s.Forwarded == 1 })
}

func TestMessagesBehindARefusedOneBecomeNoDeadLetters(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	harness.NeedProgram(t, "mosquitto")
	a, root, peer := guest(t, shared), harness.Name("dev"), harness.StartMosquitto(t, "max_packet_size 100000")
	name := a.stopped(with(fromFilter(root+"/#"), object{"dest-uri": "mqtt://" + peer.MQTT + "?version=3.1.1"}))
	for i, body := range numbers(0, 100) {
		if i == 5 || i == 10 {
			a.publishMQTT(root+"/camera", strings.Repeat("x", 200000))
		}
		a.publishMQTT(root+"/camera", body)
		a.publishMQTT(root+"/other", body)
	}

	a.Must(t, "POST", statusPath(name)+"/start", nil)
	a.await(name, "two dead letters", func(s status) bool {
		a.publishMQTT(root+"/live", "x") // shows the shovel that the link works
		return s.DeadLettered >= 2
	})

	if s := a.await(name, "the end of the backlog", status.idle); s.DeadLettered != 2 || s.Forwarded < 200 {
		t.Errorf("got %d dead letters and %d forwarded messages, want 2 and at least 200", s.DeadLettered, s.Forwarded)
	}
}

// hangUpOn relays connections to a server, and closes each on which the client sends a text. It returns its address.
func hangUpOn(t *testing.T, text, server string) string {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	harness.Must(t, err)
	t.Cleanup(func() { _ = listener.Close() })

	relay := func(client net.Conn) {
		defer client.Close()
		upstream, err := net.Dial("tcp", server)
		if err != nil {
			return
		}
		defer upstream.Close()
		go func() { _, _ = io.Copy(client, upstream) }()

		buffer := make([]byte, 4096)
		for {
			n, err := client.Read(buffer)
			if err != nil || bytes.Contains(buffer[:n], []byte(text)) {
				return
			}
			_, _ = upstream.Write(buffer[:n])
		}
	}

	go func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			go relay(client)
		}
	}()
	return listener.Addr().String()
}

func TestMessageOnWhichAnAMQPBrokerHangsUpHoldsUpNoOtherKey(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	a, c := guest(t, shared), dial(t, shared)
	uri := "amqp://guest:guest@" + hangUpOn(t, "poison", shared.AMQP)

	for _, repeats := range []int{10, 1 << 20} { // the connection ends after the write, or during it
		root, to := harness.Name("dev"), c.queue(nil)
		name := a.webhook(with(fromKey(root+".#"), object{"dest-uri": uri, "dest-exchange": c.fanout(to)}))

		c.publish("amq.topic", root+".photo", strings.Repeat("poison", repeats))
		a.await(name, "the held message", func(s status) bool { return strings.Contains(s.Reason, ".photo") && s.DeadLettered == 0 })
		c.publish("amq.topic", root+".reading", "1")

		a.await(name, "a dead letter and the reading", func(s status) bool { return s.DeadLettered == 1 && s.Forwarded == 1 })
		c.expect(to, "1")
	}
}
