package cluster

import (
	"context"
	"encoding/binary"
	"io"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	amqp10 "github.com/Azure/go-amqp"
	"github.com/eclipse/paho.golang/paho"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// Methods of AMQP's class connection.
const (
	connectionStart = 10
	connectionTune  = 30
)

// logIn returns the method that answers connection.start-ok, and its first field. amqp091-go
// reports whatever goes wrong here as a wrong password. If the node closes the socket, method is the last that it has
// sent, or 0.
func logIn(t *testing.T, n *harness.Node) (method, code uint16) {
	t.Helper()
	conn, err := net.Dial("tcp", n.AMQP)
	harness.Must(t, err)
	defer conn.Close()

	harness.Must(t, conn.SetDeadline(time.Now().Add(15*time.Second))) // as long as pika waits
	ask := func(b []byte) []byte {
		_, err := conn.Write(b)
		harness.Must(t, err)
		head := make([]byte, 7)
		_, err = io.ReadFull(conn, head)
		if err == io.EOF {
			return nil
		}
		harness.Must(t, err)
		body := make([]byte, binary.BigEndian.Uint32(head[3:])+1)
		_, err = io.ReadFull(conn, body)
		harness.Must(t, err)
		return body
	}

	long := func(s string) string { return string(binary.BigEndian.AppendUint32(nil, uint32(len(s)))) + s }
	if ask([]byte("AMQP\x00\x00\x09\x01")) == nil {
		return 0, 0
	}
	startOk := "\x00\x0a\x00\x0b" + long("") + "\x05PLAIN" +
		long("\x00"+harness.ClusterUser+"\x00"+harness.ClusterPassword) + "\x05en_US"
	answer := ask([]byte("\x01\x00\x00" + long(startOk) + "\xce"))
	if answer == nil {
		return connectionStart, 0
	}
	return binary.BigEndian.Uint16(answer[2:]), binary.BigEndian.Uint16(answer[4:])
}

// The other nodes accept logins while the leader hangs.
func TestLoginsWhileTheLeaderHangs(t *testing.T) {
	requireNemeses(t)
	a := newIdleCluster(t, harness.ClusterConfig{Nodes: 3})

	leader, at := a.leader(), a.follower()
	a.waitAvailable(at)
	harness.Must(t, leader.Pause())
	defer func() { a.must(leader.Continue(), "continue") }()
	var clients sync.WaitGroup
	defer clients.Wait()
	clients.Go(func() {
		c, _, err := dialMQTT(t.Context(), at, "new", nil)
		a.must(err, "MQTT")
		if err == nil {
			_ = c.Disconnect(&paho.Disconnect{})
		}
	})

	clients.Go(func() {
		c, err := kafkaClient([]*harness.Node{at})
		a.must(err, "Kafka")
		if err == nil {
			defer c.Close()
			ctx, cancel := context.WithTimeout(t.Context(), recoveryTimeout)
			defer cancel()
			a.must(c.Ping(ctx), "Kafka")
		}
	})

	if method, code := logIn(t, at); method != connectionTune {
		t.Errorf("AMQP: method %d with %d", method, code)
	}
}

// Without a quorum a login ends unanswered once the node's lease has expired.
func TestLoginWithoutAMajority(t *testing.T) {
	requireNemeses(t)
	a := newIdleCluster(t, harness.ClusterConfig{Nodes: 3})

	last := a.follower()
	for _, n := range a.without(last) {
		n.Kill()
	}
	wait.For(wait.Within(t, recoveryTimeout), "the lease expires", func() bool { return notReady(last) })
	if method, code := logIn(t, last); method != 0 {
		t.Errorf("AMQP 0-9-1: got method %d with %d, want a close before connection.start", method, code)
	}

	ctx, cancel := context.WithTimeout(t.Context(), recoveryTimeout)
	defer cancel()
	_, err := amqp10.Dial(ctx, "amqp://"+last.AMQP, &amqp10.ConnOptions{
		SASLType: amqp10.SASLTypePlain(harness.ClusterUser, harness.ClusterPassword),
	})
	if err == nil || !strings.Contains(err.Error(), "EOF") {
		t.Errorf("AMQP 1.0: got %v, want a closed socket", err)
	}
}
