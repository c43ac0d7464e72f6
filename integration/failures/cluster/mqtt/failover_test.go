package mqtt

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/eclipse/paho.golang/paho"
	"github.com/eclipse/paho.golang/paho/session/state"
	mqtt311 "github.com/eclipse/paho.mqtt.golang"

	"github.com/trivium-mq/trivium/integration/failures/cluster/clustertest"
	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// mqttSubscriber is an MQTT client with a persistent session. It reconnects after a disconnect
// only if mayResume is set.
type mqttSubscriber struct {
	t         *testing.T
	name      string
	node      *harness.Node
	doomed    atomic.Bool // its node is killed
	left      atomic.Bool // it is about to go
	mayResume atomic.Bool // a leader is killed, which may leave the outcome of a QoS 2 delivery unknown

	mu    sync.Mutex
	last  map[string]int          // by topic: the last number that has come
	seen  map[string]map[int]bool // all of them
	again int                     // that came with QoS 1 more than once
	loose bool                    // publishers may have reconnected; see record
}

func newMQTTSubscriber(t *testing.T, n *harness.Node, version string) *mqttSubscriber {
	return &mqttSubscriber{
		t:    t,
		name: homeClientID(t, n, fmt.Sprintf("hearer-%s-%d", version, n.ID)),
		node: n,
		last: map[string]int{},
		seen: map[string]map[int]bool{},
	}
}

// record checks per-publisher order and that QoS 2 messages arrive once. The QoS 2 check
// is relaxed after a reconnect, because the 3.1.1 client library resends released
// messages.
func (h *mqttSubscriber) record(topic string, payload []byte) {
	var n int
	if _, err := fmt.Sscan(string(payload), &n); err != nil {
		h.t.Errorf("%s: payload %q is not a number", h.name, payload)
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.seen[topic] == nil {
		h.seen[topic] = map[int]bool{}
		h.last[topic] = -1
	}

	last, once := h.last[topic], strings.HasSuffix(topic, "/2")
	switch {
	case n == last+1, once && h.loose:
		h.last[topic] = n
	case n <= last && !once:
		h.again++
	default:
		h.t.Errorf("%s: %d of %s came after %d", h.name, n, topic, last)
	}
	h.seen[topic][n] = true
}

func (h *mqttSubscriber) lost(reason any) {
	if !h.doomed.Load() && !h.left.Load() && !h.mayResume.Load() {
		h.t.Errorf("%s has lost its connection: %v", h.name, reason)
	}
}

// has waits for n messages of a topic.
func (h *mqttSubscriber) has(topic string, n int) {
	h.t.Helper()
	for until := time.Now().Add(clustertest.RecoveryTimeout); ; wakeup.Sleep(context.Background(), 20*time.Millisecond) {
		h.mu.Lock()
		got := len(h.seen[topic])
		h.mu.Unlock()
		if got >= n {
			return
		}

		if time.Now().After(until) {
			h.t.Fatalf("%s has %d of %d messages of %s", h.name, got, n, topic)
		}
	}
}

// subscribeV5 starts an MQTT 5 subscriber with QoS 2.
func subscribeV5(t *testing.T, n *harness.Node) *mqttSubscriber {
	t.Helper()
	h := newMQTTSubscriber(t, n, "v5")
	session := state.NewInMemory()

	connect := func(clean bool) (*paho.Client, error) {
		conn, err := net.Dial("tcp", n.MQTT)
		if err != nil {
			return nil, err
		}
		c := paho.NewClient(paho.ClientConfig{
			ClientID:      h.name,
			Conn:          conn,
			PacketTimeout: clustertest.RecoveryTimeout,
			Session:       session,
			OnClientError: func(err error) { h.lost(err) },
			OnServerDisconnect: func(d *paho.Disconnect) {
				h.lost(fmt.Sprintf("0x%02x %s", d.ReasonCode, d.Properties.ReasonString))
			},
			OnPublishReceived: []func(paho.PublishReceived) (bool, error){func(p paho.PublishReceived) (bool, error) {
				h.record(p.Packet.Topic, p.Packet.Payload)
				return true, nil
			}},
		})

		expiry := uint32(3600)
		_, err = c.Connect(context.Background(), &paho.Connect{
			ClientID:     h.name,
			CleanStart:   clean,
			KeepAlive:    10,
			Properties:   &paho.ConnectProperties{SessionExpiryInterval: &expiry},
			UsernameFlag: true,
			Username:     harness.ClusterUser,
			PasswordFlag: true,
			Password:     []byte(harness.ClusterPassword),
		})
		return c, err
	}

	c, err := connect(true)
	harness.Must(t, err)
	_, err = c.Subscribe(context.Background(), &paho.Subscribe{Subscriptions: []paho.SubscribeOptions{{Topic: "work/#", QoS: 2}}})
	harness.Must(t, err)
	var resuming sync.WaitGroup
	resuming.Go(func() {
		for ctx := t.Context(); ctx.Err() == nil; wakeup.Sleep(ctx, clustertest.Retry) {
			if clustertest.IsClosed(c.Done()) && h.mayResume.Load() {
				if next, err := connect(false); err == nil {
					c = next
				}
			}
		}
	})
	t.Cleanup(func() {
		h.left.Store(true)
		resuming.Wait()
		clustertest.Leave(c)
	})
	return h
}

// subscribe311 starts an MQTT 3.1.1 subscriber with QoS 2.
func subscribe311(t *testing.T, n *harness.Node) *mqttSubscriber {
	t.Helper()
	h := newMQTTSubscriber(t, n, "v311")

	o := clustertest.Options311(n, h.name).SetMaxReconnectInterval(200 * time.Millisecond)
	o.SetConnectionLostHandler(func(_ mqtt311.Client, err error) { h.lost(err) })
	c := mqtt311.NewClient(o)
	clustertest.Done(t, c.Connect())
	clustertest.Done(t, c.Subscribe("work/#", 2, func(_ mqtt311.Client, m mqtt311.Message) { h.record(m.Topic(), m.Payload()) }))
	t.Cleanup(func() { h.left.Store(true); c.Disconnect(100) })
	return h
}

// mqttPublisher publishes numbers to a topic of its own, each until it is confirmed.
type mqttPublisher struct {
	t      *testing.T
	node   *harness.Node
	id     string // the client ID
	topic  string
	mayEnd atomic.Bool // the leader is killed, so a disconnect is allowed
	gone   atomic.Bool // the publisher's node is killed
	count  atomic.Int64
}

// WaitProgress waits until more is confirmed.
func (s *mqttPublisher) waitProgress() {
	s.t.Helper()
	for n, until := s.count.Load()+30, time.Now().Add(clustertest.RecoveryTimeout); s.count.Load() < n; wakeup.Sleep(context.Background(),
		10*time.Millisecond) {
		if time.Now().After(until) {
			s.t.Fatalf("%s: nothing is confirmed any more", s.topic)
		}
	}
}

// publish311 publishes with QoS 2 and twenty messages in flight.
func (s *mqttPublisher) publish311(ctx context.Context) {
	o := clustertest.Options311(s.node, s.id).SetMaxReconnectInterval(200 * time.Millisecond)
	o.SetConnectionLostHandler(func(_ mqtt311.Client, err error) {
		if !s.mayEnd.Load() {
			s.t.Errorf("%s has lost its connection: %v", s.topic, err)
		}
	})

	c := mqtt311.NewClient(o)
	clustertest.Done(s.t, c.Connect())
	defer c.Disconnect(100)
	window := make(chan struct{}, 20)
	var waiting sync.WaitGroup
	for n := 0; ctx.Err() == nil && !s.gone.Load(); n++ {
		select {
		case window <- struct{}{}:
		case <-ctx.Done():
			continue
		}
		token := c.Publish(s.topic, 2, false, fmt.Sprint(n))
		waiting.Go(func() {
			for !token.WaitTimeout(100 * time.Millisecond) {
				if s.gone.Load() {
					break
				}
			}
			<-window
			switch err := token.Error(); {
			case s.gone.Load():
			case s.mayEnd.Load() && errors.Is(err, net.ErrClosed):
				s.count.Add(1) // the library resends a write that failed on close, so the message must arrive
			case err != nil:
				s.t.Errorf("%s: %d: %v", s.topic, n, err)
			default:
				s.count.Add(1)
			}
		})
	}
	waiting.Wait()
}

// publishV5 publishes sequentially with QoS 1 and retries failures.
func (s *mqttPublisher) publishV5(ctx context.Context) {
	for n := 0; ctx.Err() == nil && !s.gone.Load(); {
		c, broken, err := clustertest.DialMQTT(ctx, s.node, s.id, nil)
		if err != nil {
			if !s.mayEnd.Load() {
				s.t.Errorf("%s: %v", s.topic, err)
			}
			wakeup.Sleep(ctx, clustertest.Retry)
			continue
		}

		for ctx.Err() == nil && !clustertest.IsClosed(broken) {
			try, cancel := context.WithTimeout(context.Background(), clustertest.RecoveryTimeout)
			answer, err := c.Publish(try, &paho.Publish{Topic: s.topic, QoS: 1, Payload: []byte(fmt.Sprint(n))})
			cancel()
			if answer != nil && answer.ReasonCode >= 0x80 {
				wakeup.Sleep(ctx, clustertest.Retry)
				continue // certainly not done
			}

			if err != nil {
				if !s.mayEnd.Load() {
					s.t.Errorf("%s: %d: %v", s.topic, n, err)
				}
				break
			}

			n++
			s.count.Add(1)
		}
		clustertest.Leave(c)
	}
}

// MQTT connections survive drains and leader transfers. Those on followers also survive
// a leader crash if no publish or QoS 2 delivery is being committed. Acked messages arrive in order, and exactly
// once with QoS 2.
func TestMQTTSurvivesFailover(t *testing.T) {
	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3})
	harness.Must(t, c.WaitHealthy(clustertest.RecoveryTimeout))
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	var subscribers []*mqttSubscriber
	var publishers []*mqttPublisher
	var speaking sync.WaitGroup
	for _, n := range c.Nodes {
		subscribers = append(subscribers, subscribeV5(t, n), subscribe311(t, n))
	}
	for _, n := range c.Nodes {
		one, two := &mqttPublisher{
			t:     t,
			node:  n,
			topic: fmt.Sprintf("work/%d/1", n.ID),
		}, &mqttPublisher{t: t, node: n, topic: fmt.Sprintf("work/%d/2", n.ID)}

		one.id, two.id = homeClientID(t, n, one.topic), homeClientID(t, n, two.topic)
		publishers = append(publishers, one, two)
		speaking.Go(func() { one.publishV5(ctx) })
		speaking.Go(func() { two.publish311(ctx) })
	}

	all := func() {
		t.Helper()
		for _, s := range publishers {
			if !s.gone.Load() {
				s.waitProgress()
			}
		}
	}

	all()
	for range 2 {
		leader, err := c.Leader(clustertest.RecoveryTimeout)
		harness.Must(t, err)
		t.Logf("draining node %d", leader.ID)
		harness.Must(t, leader.Drain())
		_, err = c.NextLeader(leader, clustertest.RecoveryTimeout)
		harness.Must(t, err)
		all()
		harness.Must(t, leader.Undrain())
		harness.Must(t, c.WaitHealthy(clustertest.RecoveryTimeout))
	}

	leader, err := c.Leader(clustertest.RecoveryTimeout)
	harness.Must(t, err)
	for _, n := range c.Nodes {
		if n != leader {
			harness.Must(t, n.Lead())
			break
		}
	}

	all()
	leader, err = c.Leader(clustertest.RecoveryTimeout)
	harness.Must(t, err)
	for _, s := range publishers {
		s.mayEnd.Store(true)
		s.gone.Store(s.node == leader)
	}

	for _, h := range subscribers {
		h.doomed.Store(h.node == leader)
		h.mayResume.Store(true)
		h.mu.Lock()
		h.loose = true
		h.mu.Unlock()
	}

	t.Logf("killing node %d", leader.ID)
	leader.Kill()
	all()
	stop()
	speaking.Wait()
	for _, h := range subscribers {
		if h.doomed.Load() {
			continue
		}
		for _, s := range publishers {
			h.has(s.topic, int(s.count.Load()))
		}
		t.Logf("%s: %d messages with QoS 1 came again", h.name, h.again)
	}

	for _, s := range publishers {
		t.Logf("%s: %d confirmed", s.topic, s.count.Load())
	}
}

// In a short outage, MQTT clients stay connected and their publishes wait for the quorum.
func TestNoMajorityHoldsMQTT(t *testing.T) {
	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3})
	harness.Must(t, c.WaitHealthy(clustertest.RecoveryTimeout))
	last := c.Nodes[0]
	five, old := subscribeV5(t, last), subscribe311(t, last)
	ctx, stop := context.WithCancel(context.Background())
	defer stop()

	// The broker holds a publish for this long before it closes the connection.
	const leaderWait = 30 * time.Second
	p, broken, err := clustertest.DialMQTT(ctx, last, "work/9/1", func(c *paho.ClientConfig) {
		c.PacketTimeout = leaderWait + clustertest.RecoveryTimeout
	})
	harness.Must(t, err)
	defer clustertest.Leave(p)
	publish := func(n int) error {
		try, cancel := context.WithTimeout(ctx, leaderWait+clustertest.RecoveryTimeout)
		defer cancel()
		_, err := p.Publish(try, &paho.Publish{Topic: "work/9/1", QoS: 1, Payload: []byte(fmt.Sprint(n))})
		return err
	}

	harness.Must(t, publish(0))
	for _, n := range c.Nodes[1:] {
		n.Kill()
	}

	// Wait for the step-down. An earlier publish would have an unknown outcome, which
	// closes the connection.
	wait.For(wait.Within(t, clustertest.RecoveryTimeout), "node reports not ready", func() bool { return clustertest.NotReady(last) })

	outcome := make(chan error, 1)
	go func() { outcome <- publish(1) }()
	select {
	case err := <-outcome:
		t.Fatalf("publish without a quorum: got the outcome %v, want it to wait", err)
	case <-time.After(leaderWait / 2):
	}

	harness.Must(t, c.Nodes[1].Run())
	harness.Must(t, <-outcome)
	if clustertest.IsClosed(broken) {
		t.Fatal("the connection has ended")
	}

	for _, h := range []*mqttSubscriber{five, old} {
		h.has("work/9/1", 2)
	}
}
