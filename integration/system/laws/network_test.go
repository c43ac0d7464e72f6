package laws

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/gorilla/websocket"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/ports"
)

// A profile holds the choices of a client that must not change what it receives.
type profile struct {
	usesTLS       bool
	usesWebSocket bool // for MQTT
	usesMQTT31    bool // instead of 3.1.1
	topicAliases  int  // that it accepts in MQTT 5
	frameSize     int  // in AMQP 1.0, and from minFrameMax in 0-9-1
	kafkaRelease  string
	stalls        bool // it stops reading now and then
}

// minFrameMax is the smallest frame size of AMQP 0-9-1.
const minFrameMax = 4096

// A network connects the clients of one run to its nodes. It gives each client a profile, and keeps the first packet that
// breaks the law of conformance. It is safe for concurrent use.
type network struct {
	limits    limits
	authority *harness.Authority
	trust     *tls.Config
	cluster   atomic.Pointer[harness.Cluster]
	violation atomic.Pointer[violation]

	mu     sync.Mutex
	random *rand.Rand
}

func newNetwork(t *testing.T, seed uint64, l limits) *network {
	authority := harness.NewAuthority(t)
	return &network{limits: l, authority: authority, trust: authority.Trust(), random: rand.New(rand.NewPCG(seed, profileStream))}
}

type networkKey struct{}

// context returns a context whose sockets belong to the network.
func (n *network) context(parent context.Context) context.Context {
	return context.WithValue(parent, networkKey{}, n)
}

// startCluster starts nodes with the network's limits and with all listeners.
func (n *network) startCluster(t *testing.T, nodes int, binary string, args []string) *harness.Cluster {
	// This cleanup is registered first, so that it runs after the nodes have ended.
	var cluster *harness.Cluster
	t.Cleanup(func() { releasePorts(cluster) })

	cluster = harness.StartCluster(t, harness.ClusterConfig{
		Nodes:     nodes,
		Guest:     true,
		STOMP:     true,
		Binary:    binary,
		Args:      append(n.limits.args(), args...),
		Authority: n.authority,
	})
	harness.Must(t, cluster.WaitHealthy(3*harness.Timeout))
	n.cluster.Store(cluster)
	return cluster
}

// releasePorts frees the ports of a cluster, which may be nil. An hour of seeds would otherwise use up all ports.
func releasePorts(cluster *harness.Cluster) {
	if cluster == nil {
		return
	}

	for _, node := range cluster.Nodes {
		secure := node.Secure
		ports.Release(node.AMQP, node.MQTT, node.Kafka, node.STOMP, node.HTTP, node.Peers)
		ports.Release(secure.AMQP, secure.MQTT, secure.Kafka, secure.HTTP, secure.WS, secure.WSS)
	}
}

// nextProfile returns the profile of a new client. Clients connect concurrently, so a seed does not fix who gets which.
func (n *network) nextProfile() profile {
	n.mu.Lock()
	defer n.mu.Unlock()
	return drawProfile(n.random)
}

func drawProfile(random *rand.Rand) profile {
	return profile{
		usesTLS:       random.IntN(4) == 0,
		usesWebSocket: random.IntN(3) == 0,
		usesMQTT31:    random.IntN(3) == 0,
		topicAliases:  drawBetween(random, 0, 100),
		frameSize:     drawBetween(random, 513, 128<<10), // go-amqp ignores the minimum of 512
		kafkaRelease:  oneOf(random, "2.1", "2.4", "2.8", "3.5", latestKafka, latestKafka),
	}
}

// report records a broken law, unless it has an earlier one, and returns it as an error.
func (n *network) report(v *violation) error {
	n.violation.CompareAndSwap(nil, v)
	return v
}

// listener returns where a client with a profile connects instead of a plain address, and what it speaks there.
func (n *network) listener(address string, p profile) (target string, isTLS, isWebSocket bool) {
	for _, node := range n.cluster.Load().Nodes {
		switch secure := node.Secure; {
		case address == node.MQTT && p.usesWebSocket && p.usesTLS:
			return secure.WSS, true, true
		case address == node.MQTT && p.usesWebSocket:
			return secure.WS, false, true
		case address == node.MQTT && p.usesTLS:
			return secure.MQTT, true, false
		case address == node.AMQP && p.usesTLS:
			return secure.AMQP, true, false
		case address == node.Kafka && p.usesTLS, address == secure.Kafka: // the latter comes from the metadata
			return secure.Kafka, true, false
		}
	}
	return address, false, false
}

// dial connects to a node over the transport of the client's profile. address is that of a plain listener.
func (s *sockets) dial(address string) (net.Conn, error) {
	target, isTLS, isWebSocket := s.network.listener(address, s.profile)
	conn, err := s.dialTCP(target)
	if err != nil {
		return nil, err
	}

	if s.profile.stalls {
		conn = &stallingConn{Conn: conn}
	}
	if isTLS {
		conn = tls.Client(conn, s.network.trust)
	}
	if isWebSocket {
		return upgrade(s.ctx, conn)
	}
	return conn, nil
}

// A stallingConn pauses before a few of its reads.
type stallingConn struct {
	net.Conn
	reads int
}

func (c *stallingConn) Read(p []byte) (int, error) {
	c.reads++
	if c.reads == 6 || c.reads == 12 || c.reads == 24 {
		<-time.After(200 * time.Millisecond)
	}
	return c.Conn.Read(p)
}

// A webSocket is a stream of bytes in binary messages. Several goroutines may write.
type webSocket struct {
	net.Conn
	messages *websocket.Conn
	reader   io.Reader
	writing  sync.Mutex
}

func upgrade(ctx context.Context, conn net.Conn) (net.Conn, error) {
	dialer := websocket.Dialer{
		NetDial:          func(string, string) (net.Conn, error) { return conn, nil },
		Subprotocols:     []string{"mqtt"},
		HandshakeTimeout: harness.Timeout,
	}
	messages, _, err := dialer.DialContext(ctx, "ws://"+conn.RemoteAddr().String()+"/mqtt", nil)
	if err != nil {
		return nil, err
	}
	return &webSocket{Conn: conn, messages: messages, reader: websocket.JoinMessages(messages, "")}, nil
}

func (w *webSocket) Read(p []byte) (n int, err error) {
	for n == 0 && err == nil { // the end of a message reads as nothing
		n, err = w.reader.Read(p)
	}
	if _, isClosed := errors.AsType[*websocket.CloseError](err); isClosed {
		return n, io.EOF
	}
	return n, err
}

func (w *webSocket) Write(p []byte) (int, error) {
	w.writing.Lock()
	defer w.writing.Unlock()
	if err := w.messages.WriteMessage(websocket.BinaryMessage, p); err != nil {
		return 0, err
	}
	return len(p), nil
}
