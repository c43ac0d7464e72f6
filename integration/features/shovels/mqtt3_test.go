package shovels

import (
	"bufio"
	"io"
	"net"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
)

// withoutMQTT5 returns the address of a proxy that refuses protocol levels as an MQTT 3.1.1 broker
// does. With bridges it also passes the level of Mosquitto's bridges.
func withoutMQTT5(t *testing.T, broker string, bridges bool) string {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	forward := func(client net.Conn) {
		defer client.Close()
		in := bufio.NewReader(client)

		const levelAt = 8 // in a CONNECT of less than 128 bytes
		start, err := in.Peek(levelAt + 1)
		if err != nil {
			return
		}
		if level := start[levelAt]; level != 4 && (level != 0x84 || !bridges) {
			_, _ = in.Discard(2 + int(start[1]))
			_, _ = client.Write([]byte{0x20, 2, 0, 1})
			return
		}

		server, err := net.Dial("tcp", broker)
		if err != nil {
			return
		}
		go func() {
			_, _ = io.Copy(server, in)
			_ = server.Close()
		}()
		_, _ = io.Copy(client, server)
	}

	go func() {
		for client, err := l.Accept(); err == nil; client, err = l.Accept() {
			go forward(client)
		}
	}()
	return l.Addr().String()
}

func TestBrokerWithoutMQTT5IsBridged(t *testing.T) {
	slow.Skip(t)
	harness.NeedProgram(t, "mosquitto")
	t.Parallel()
	node, peer := harness.Start(t), harness.StartMosquitto(t)

	a := guest(t, node.Addresses)
	old := "mqtt://" + withoutMQTT5(t, peer.MQTT, false)
	there, atPeer := subscribe(t, peer.Addresses, "up/#")
	here, atNode := subscribe(t, node.Addresses, "down/#")
	harness.WaitToken(t, there.Publish("down/state", 1, true, "retained"))
	harness.Declare(t, dial(t, node.Addresses).Channel, "kept", "down.away")

	a.shovel(object{"src-uri": "mqtt://", "src-topic": "up/#", "dest-uri": old})
	in := a.shovel(object{"src-uri": old, "src-topic": "down/#", "dest-uri": "mqtt://"})
	expectMQTT(t, atNode, "down/state", "retained")

	for _, body := range numbers(0, 100) {
		here.Publish("up/n", 1, false, body)
		there.Publish("down/n", 1, false, body)
	}

	for _, body := range numbers(0, 100) {
		expectMQTT(t, atPeer, "up/n", body)
		expectMQTT(t, atNode, "down/n", body)
	}

	a.await(in, "all messages", func(s status) bool { return s.Forwarded == 101 })
	node.Stop()
	harness.WaitToken(t, there.Publish("down/away", 1, false, "while away"))
	node.Run()
	dial(t, node.Addresses).expect("kept", "while away")
}

func TestMQTT3ShovelsKeepTheRetainFlagAndDoNotLoop(t *testing.T) {
	slow.Skip(t)
	harness.NeedProgram(t, "mosquitto")
	t.Parallel()
	node, peer := harness.Start(t), harness.StartMosquitto(t)

	a := guest(t, node.Addresses)
	old := "mqtt://" + withoutMQTT5(t, peer.MQTT, true) + "?version=3.1.1"
	there, atPeer := subscribe(t, peer.Addresses, "dev/#")
	harness.WaitToken(t, there.Publish("dev/first", 1, true, "1"))
	here, atNode := subscribe(t, node.Addresses, "dev/#")
	out := a.shovel(object{"src-uri": "mqtt://", "src-topic": "dev/#", "dest-uri": old})
	a.shovel(object{"src-uri": old, "src-topic": "dev/#", "dest-uri": "mqtt://"})

	expectMQTT(t, atNode, "dev/first", "1")
	harness.WaitToken(t, there.Publish("dev/state", 1, true, "2"))
	expectMQTT(t, atNode, "dev/state", "2")

	harness.WaitToken(t, here.Publish("dev/up", 1, false, "3"))
	a.await(out, "the end of the loop", func(s status) bool { return s.Forwarded == 1 && s.Looped == 3 })
	expectMQTT(t, atPeer, "dev/first", "1")
	expectMQTT(t, atPeer, "dev/state", "2")
	expectMQTT(t, atPeer, "dev/up", "3")

	_, retained := subscribe(t, node.Addresses, "dev/state")
	expectMQTT(t, retained, "dev/state", "2")
}

func TestShovelSendsExistingRetainedMessagesOnce(t *testing.T) {
	slow.Skip(t)
	harness.NeedProgram(t, "mosquitto")
	t.Parallel()
	node, peer := harness.Start(t), harness.StartMosquitto(t)

	a := guest(t, node.Addresses)
	here, _ := subscribe(t, node.Addresses, "none")
	for _, n := range numbers(10, 20) {
		harness.WaitToken(t, here.Publish("dev/v1.0/"+n, 1, true, n))
	}
	harness.WaitToken(t, here.Publish("other", 1, true, "other"))
	_, atPeer := subscribe(t, peer.Addresses, "#")
	out := a.shovel(object{
		"src-uri":            "mqtt://",
		"src-topic":          "dev/#",
		"src-retained":       true,
		"src-prefetch-count": 3,
		"dest-uri":           "mqtt://" + peer.MQTT,
	})

	harness.WaitToken(t, here.Publish("dev/live", 1, false, "live"))
	for _, n := range numbers(10, 20) {
		expectMQTT(t, atPeer, "dev/v1.0/"+n, n)
	}
	expectMQTT(t, atPeer, "dev/live", "live")
	a.await(out, "all messages", func(s status) bool { return s.Forwarded == 11 })

	_, retained := subscribe(t, peer.Addresses, "dev/v1.0/15")
	expectMQTT(t, retained, "dev/v1.0/15", "15")

	node.Stop()
	node.Run()
	here, _ = subscribe(t, node.Addresses, "none")
	harness.WaitToken(t, here.Publish("dev/live", 1, false, "after a restart"))
	expectMQTT(t, atPeer, "dev/live", "after a restart")
}
