package clustertest

import (
	"encoding/binary"
	"io"
	"net"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

// DialRaw connects to an address, for a time.
func DialRaw(t *testing.T, addr string, hello string) net.Conn {
	t.Helper()
	c, err := net.DialTimeout("tcp", addr, harness.Timeout)
	harness.Must(t, err)
	t.Cleanup(func() { _ = c.Close() })
	harness.Must(t, c.SetDeadline(time.Now().Add(2*harness.Timeout)))
	_, err = io.WriteString(c, hello)
	harness.Must(t, err)
	return c
}

func OpenAMQP(t *testing.T, n *harness.Node, confirm bool) *Connection {
	t.Helper()
	c, err := DialAMQP(n)
	harness.Must(t, err)
	t.Cleanup(c.Close)
	if confirm {
		harness.Must(t, c.Channel.Confirm(false))
	}
	return c
}

// Methods of AMQP's class connection.
const (
	connectionStart = 10
	ConnectionTune  = 30
)

// LogIn returns the method that answers connection.start-ok, and its first field. amqp091-go
// reports whatever goes wrong here as a wrong password. If the node closes the socket, method is the last that it has
// sent, or 0.
func LogIn(t *testing.T, n *harness.Node) (method, code uint16) {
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

// DialLongHeartbeat opens a connection that survives a paused node.
func DialLongHeartbeat(t *testing.T, n *harness.Node) *Connection {
	t.Helper()
	conn, err := amqp.DialConfig("amqp://"+harness.ClusterUser+":"+harness.ClusterPassword+"@"+n.AMQP+"/", amqp.Config{
		Heartbeat: time.Minute,
		Dial:      amqp.DefaultDial(RecoveryTimeout),
	})
	harness.Must(t, err)

	c := &Connection{Conn: conn, Closed: conn.NotifyClose(make(chan *amqp.Error, 1))}
	t.Cleanup(c.Close)
	c.Channel, err = conn.Channel()
	harness.Must(t, err)
	harness.Must(t, c.Channel.Qos(2, 0, false))
	return c
}

const (
	// LeaderTransfers is the number of transfers in the RPC tests.
	LeaderTransfers = 6
	// AnswerTime bounds a response, including a leader transfer.
	AnswerTime = 10 * time.Second
)
