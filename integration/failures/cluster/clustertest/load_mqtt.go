package clustertest

import (
	"context"
	"fmt"
	"net"
	"sync"
	"time"

	"github.com/eclipse/paho.golang/paho"

	"github.com/trivium-mq/trivium/integration/failures/cluster/history"
	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

func memberName(c *client) string { return fmt.Sprintf("%s#%d", c.name, c.epoch) }

// DialMQTT connects a client without a session that is kept. broken is closed when
// its connection has ended.
func DialMQTT(
	ctx context.Context,
	n *harness.Node,
	id string,
	set func(*paho.ClientConfig),
) (c *paho.Client, broken <-chan struct{}, err error) {
	conn, err := net.DialTimeout("tcp", n.MQTT, 3*time.Second)
	if err != nil {
		return nil, nil, err
	}
	gone, once := make(chan struct{}), sync.Once{}
	end := func() { once.Do(func() { close(gone) }) }
	config := paho.ClientConfig{
		ClientID:           id,
		Conn:               conn,
		PacketTimeout:      5 * time.Second,
		OnClientError:      func(error) { end() },
		OnServerDisconnect: func(*paho.Disconnect) { end() },
	}

	if set != nil {
		set(&config)
	}
	c = paho.NewClient(config)
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	window := uint16(20)
	answer, err := c.Connect(ctx, &paho.Connect{
		ClientID:     id,
		CleanStart:   true,
		KeepAlive:    3,
		Properties:   &paho.ConnectProperties{ReceiveMaximum: &window},
		UsernameFlag: true,
		Username:     harness.ClusterUser,
		PasswordFlag: true,
		Password:     []byte(harness.ClusterPassword),
	})

	if err == nil && answer.ReasonCode != 0 {
		err = fmt.Errorf("CONNACK 0x%02x", answer.ReasonCode)
	}
	if err != nil {
		_ = conn.Close()
		return nil, nil, err
	}
	return c, gone, nil
}

// Leave disconnects and ignores errors.
func Leave(c *paho.Client) { _ = c.Disconnect(&paho.Disconnect{}) }

// publishMQTT publishes with QoS 1, one after the other, to the topic of the queue.
func (l *load) publishMQTT(ctx context.Context, c *client) {
	for ctx.Err() == nil {
		c.epoch++
		m, broken, err := DialMQTT(ctx, c.node(), memberName(c), nil)

		if err != nil {
			wakeup.Sleep(ctx, Retry)
			continue
		}

		for n := 100 + c.rng.IntN(1000); n > 0 && ctx.Err() == nil; n-- {
			payload := c.payload()
			if len(c.pending) > 0 {
				payload, c.pending = c.pending[0], c.pending[1:]
			}
			outcome := l.Work.Publish(payload, c.name, c.epoch, -n)
			try, cancel := context.WithTimeout(ctx, 10*time.Second)
			answer, err := m.Publish(try, &paho.Publish{Topic: "work", QoS: 1, Payload: []byte(payload)})
			cancel()
			switch {
			case err == nil && answer.ReasonCode < 0x80:
				outcome(history.OK)
				c.done.Add(1)
			case err == nil && answer.ReasonCode == 0x97: // quota: certainly not stored
				outcome(history.Refused)
				c.pending = append(c.pending, payload)
			default:
				outcome(history.Unknown)
				c.pending = append(c.pending, payload)
			}

			if err != nil || IsClosed(broken) {
				break
			}
			wakeup.Sleep(ctx, l.pace)
		}

		Leave(m)
		if len(c.pending) > 0 {
			wakeup.Sleep(ctx, Retry)
		}
	}
}

func IsClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// consumerMQTT is a member of a share group with QoS 1.
func (l *load) consumerMQTT(topic historyOf, group, filter string) func(context.Context, *client) {
	return func(ctx context.Context, c *client) {
		for ctx.Err() == nil {
			c.epoch++
			if err := l.subscribeOn(ctx, c, topic, group, filter); err != nil {
				wakeup.Sleep(ctx, Retry)
			}
		}
	}
}

func (l *load) subscribeOn(ctx context.Context, c *client, topic historyOf, group, filter string) error {
	member := memberName(c)
	var mu sync.Mutex
	var held []*history.Delivery
	receive := func(p paho.PublishReceived) (bool, error) {
		// MQTT marks nothing for another client
		h := topic(string(p.Packet.Payload)).Deliver(string(p.Packet.Payload), group, member, true)
		mu.Lock()
		held = append(held, h)
		mu.Unlock()
		h.Settle()
		if err := p.Client.Ack(p.Packet); err == nil {
			c.done.Add(1)
		}
		return true, nil
	}

	m, broken, err := DialMQTT(ctx, c.node(), member, func(config *paho.ClientConfig) {
		config.EnableManualAcknowledgment = true
		config.OnPublishReceived = []func(paho.PublishReceived) (bool, error){receive}
	})

	if err != nil {
		return err
	}
	defer func() {
		Leave(m)
		mu.Lock()
		defer mu.Unlock()
		for _, d := range held {
			d.End()
		}
	}()
	try, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	if _, err := m.Subscribe(try, &paho.Subscribe{Subscriptions: []paho.SubscribeOptions{{Topic: filter, QoS: 1}}}); err != nil {
		return err
	}
	long := time.NewTimer(c.lifetime())
	defer long.Stop()
	select {
	case <-ctx.Done():
	case <-broken:
	case <-long.C:
	}
	return nil
}
