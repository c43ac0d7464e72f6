package remote

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/url"
	"slices"
	"sync"
	"time"

	"github.com/eclipse/paho.mqtt.golang/packets"

	"github.com/trivium-mq/trivium/protocols/bridge/shovel"
	"github.com/trivium-mq/trivium/protocols/mqtt"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// The client of paho.mqtt.golang cannot pause its reads without missing PINGRESP, so this file uses only the library's
// packet codec and implements the client itself.

const (
	level311 = 4
	// levelBridge is Mosquitto's try_private. It makes a broker keep the retain flag of the messages
	// that it forwards.
	levelBridge = level311 | 0x80
	// maxRemainingLength is the largest Remaining Length of a packet (MQTT 3.1.1 section 2.2.3).
	maxRemainingLength = 1<<28 - 1
)

// mqtt3Conn is a connection to an MQTT 3.1.1 broker.
type mqtt3Conn struct {
	conn       net.Conn // for packets
	socket     net.Conn // see dialMQTTSocket
	in         *bufio.Reader
	writing    sync.Mutex
	stateTopic string // if it is set before dial, the connection has the will of an announcement
	traffic    traffic
	failure
}

// dial connects with a protocol level. buffer is nil for a target, which has a clean session. The caller
// must then start serve.
func (c *mqtt3Conn) dial(ctx context.Context, u *url.URL, level byte, clientID string, buffer *prefetch) error {
	conn, socket, err := dialMQTTSocket(ctx, u, &c.traffic)
	if err != nil {
		return err
	}

	defer context.AfterFunc(ctx, func() { _ = socket.Close() })()
	c.conn, c.socket = conn, buffer.limit(socket)
	c.in = bufio.NewReader(buffer.limit(conn))
	c.lost = make(chan struct{})
	password, hasPassword := u.User.Password()
	connect := &packets.ConnectPacket{
		FixedHeader:      packets.FixedHeader{MessageType: packets.Connect},
		ProtocolName:     "MQTT",
		ProtocolVersion:  level,
		CleanSession:     buffer == nil,
		Keepalive:        keepAliveSeconds,
		ClientIdentifier: cmp.Or(u.Query().Get(shovel.ParameterClientID), clientID),
		UsernameFlag:     u.User != nil,
		Username:         u.User.Username(),
		PasswordFlag:     hasPassword,
		Password:         []byte(password),
	}
	if c.stateTopic != "" {
		connect.WillFlag, connect.WillRetain, connect.WillQos = true, true, bridgeQoS
		connect.WillTopic, connect.WillMessage = c.stateTopic, stateDown
	}

	err = c.write(connect)
	if err == nil {
		err = c.readConnack()
	}

	if err != nil {
		_ = socket.Close() // err says more
	}
	return err
}

func (c *mqtt3Conn) readConnack() error {
	p, err := packets.ReadPacket(c.in)
	switch ack, ok := p.(*packets.ConnackPacket); {
	case err != nil:
		return err
	case !ok:
		return errors.New("the broker has not answered with CONNACK")
	case ack.ReturnCode == packets.ErrRefusedBadProtocolVersion:
		return errMQTTVersion
	case ack.ReturnCode != packets.Accepted:
		return fmt.Errorf("the broker has refused the connection with return code %d", ack.ReturnCode)
	}
	return nil
}

// write sends packets. It is safe for concurrent use.
func (c *mqtt3Conn) write(list ...packets.ControlPacket) error {
	var out bytes.Buffer
	for _, p := range list {
		if err := p.Write(&out); err != nil {
			return err
		}
	}
	c.writing.Lock()
	defer c.writing.Unlock()
	_, err := out.WriteTo(c.conn)
	return err
}

// serve passes the packets to handle until the connection fails, and keeps it alive.
func (c *mqtt3Conn) serve(handle func(packets.ControlPacket) error) {
	go c.ping()
	for {
		p, err := packets.ReadPacket(c.in)
		if err == nil {
			err = handle(p)
		}
		if err != nil {
			c.fail(err)
			_ = c.socket.Close() // it ends a blocked write
			return
		}
	}
}

func (c *mqtt3Conn) ping() {
	tick := time.NewTicker(pingInterval)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
		case <-c.lost:
			return
		}
		if err := c.write(packets.NewControlPacket(packets.Pingreq)); err != nil {
			c.fail(err)
		}
	}
}

// Close disconnects within closeTimeout.
func (c *mqtt3Conn) Close() {
	timer := time.AfterFunc(closeTimeout, func() {
		c.fail(net.ErrClosed)
		_ = c.socket.Close()
	})
	defer timer.Stop()
	if c.write(packets.NewControlPacket(packets.Disconnect)) == nil {
		<-c.lost // closing with unread input would reset the connection before the broker has the last acks
	}
	c.fail(net.ErrClosed)
	_ = c.socket.Close() // serve may have closed it
}

// mqtt3Source subscribes at an MQTT 3.1.1 broker, in a session that outlives the connection.
type mqtt3Source struct {
	mqtt3Conn
	filter     string
	buffer     *prefetch
	subscribed chan struct{}
}

func openMQTT3Source(ctx context.Context, spec *shovel.Spec, u *url.URL) (shovel.Source, error) {
	s := &mqtt3Source{
		filter:     spec.Source.Topic,
		buffer:     newPrefetch(spec.PrefetchCount()),
		subscribed: make(chan struct{}, 1),
	}
	err := s.dial(ctx, u, levelBridge, clientName(spec, "In"), s.buffer)
	if errors.Is(err, errMQTTVersion) || isHangUp(err) {
		err = s.dial(ctx, u, level311, clientName(spec, "In"), s.buffer)
	}
	if err != nil {
		return nil, err
	}

	go s.serve(s.handle)
	requests := []packets.ControlPacket{&packets.SubscribePacket{
		FixedHeader: packets.FixedHeader{MessageType: packets.Subscribe, Qos: 1},
		MessageID:   1,
		Topics:      []string{s.filter},
		Qoss:        []byte{bridgeQoS},
	}}
	for _, old := range spec.Cancelled {
		if old.Filter != "" {
			requests = append(requests, &packets.UnsubscribePacket{
				FixedHeader: packets.FixedHeader{MessageType: packets.Unsubscribe, Qos: 1},
				MessageID:   uint16(len(requests) + 1),
				Topics:      []string{old.Filter},
			})
		}
	}

	if err := s.write(requests...); err != nil {
		s.fail(err)
		s.Close()
		return nil, s.mqttReason()
	}

	select {
	case <-s.subscribed:
	case <-s.lost: // Receive reports it
	case <-time.After(subscribeWait):
	}
	return s, nil
}

func (s *mqtt3Source) handle(p packets.ControlPacket) error {
	switch p := p.(type) {
	case *packets.SubackPacket:
		if slices.ContainsFunc(p.ReturnCodes, func(code byte) bool { return code > bridgeQoS }) {
			return fmt.Errorf("the broker has refused the subscription to '%s'", s.filter)
		}
		wakeup.Signal(s.subscribed)
	case *packets.PublishPacket:
		if p.Qos > bridgeQoS {
			return errors.New(
				"the broker has sent a message with QoS 2; the session of this client ID has a subscription of another client")
		}
		m := &shovel.Message{Topic: p.TopicName, Redelivered: p.Dup}
		if p.Qos > 0 {
			m.Receipt = p.MessageID
		}
		m.View, m.Invalid = viewOfMQTT(&mqtt.Publication{
			Topic:      p.TopicName,
			QoS:        p.Qos,
			Retain:     p.Retain,
			Payload:    p.Payload,
			Properties: []byte{0},
		})
		s.buffer.add(m, 0)
	}
	return nil
}

// Receive implements shovel.Source.
func (s *mqtt3Source) Receive(ctx context.Context) ([]*shovel.Message, error) {
	return s.buffer.receive(ctx, s.lost, s.mqttReason)
}

// Settle implements shovel.Source.
func (s *mqtt3Source) Settle(ctx context.Context, batch []*shovel.Message) error {
	defer context.AfterFunc(ctx, func() { _ = s.socket.Close() })()

	var acks []packets.ControlPacket
	for _, m := range batch {
		if id, ok := m.Receipt.(uint16); ok {
			acks = append(acks, &packets.PubackPacket{
				FixedHeader: packets.FixedHeader{MessageType: packets.Puback},
				MessageID:   id,
			})
		}
	}
	if err := s.write(acks...); err != nil {
		s.fail(err)
		return s.mqttReason()
	}
	return nil
}

// Lag implements shovel.Source. MQTT does not tell how many messages wait.
func (*mqtt3Source) Lag(context.Context) (int64, error) { return -1, nil }

// Close implements shovel.Source.
func (s *mqtt3Source) Close() {
	s.buffer.stop()
	s.mqtt3Conn.Close()
}

// mqtt3Target publishes to an MQTT 3.1.1 broker. Unlike in MQTT 5, a PUBACK has no reason code, so every PUBACK counts
// as success.
type mqtt3Target struct {
	mqtt3Conn
	stallWatch
	lastID uint16
	acks   chan uint16
}

func openMQTT3Target(ctx context.Context, spec *shovel.Spec, u *url.URL) (shovel.Target, error) {
	t, err := dialMQTT3Target(ctx, u, clientName(spec, "Out"), "")
	if err != nil {
		return nil, err
	}
	return t, nil
}

// dialMQTT3Target connects. stateTopic is empty, except for an announcement.
func dialMQTT3Target(ctx context.Context, u *url.URL, clientID, stateTopic string) (*mqtt3Target, error) {
	t := &mqtt3Target{acks: make(chan uint16, shovel.MaxBatch)}
	t.stateTopic = stateTopic
	t.stallWatch.traffic = &t.mqtt3Conn.traffic
	if err := t.dial(ctx, u, level311, clientID, nil); err != nil {
		return nil, err
	}
	go t.serve(t.handle)
	return t, nil
}

func (t *mqtt3Target) handle(p packets.ControlPacket) error {
	ack, ok := p.(*packets.PubackPacket)
	if !ok {
		return nil
	}
	select {
	case t.acks <- ack.MessageID:
		return nil
	default:
		return errors.New("the broker has acknowledged more messages than it was sent")
	}
}

// Send implements shovel.Target.
func (t *mqtt3Target) Send(ctx context.Context, batch []*shovel.Message) error {
	if isClosed(t.lost) {
		return t.mqttReason()
	}

	began := time.Now()
	defer context.AfterFunc(ctx, func() { _ = t.socket.Close() })()
	defer t.idle()
	t.progress()

	var list []packets.ControlPacket
	waiting := make(map[uint16]*shovel.Message, len(batch))
	for _, m := range batch {
		from := mqtt.NewPublication(m.View, m.Topic)
		const framing = 4 // the topic's length and the packet ID
		if framing+len(m.Key)+len(from.Payload) > maxRemainingLength {
			m.Err = shovel.Refusal(errors.New("the message exceeds the maximum packet size of MQTT"))
			break
		}

		t.lastID = max(t.lastID+1, 1)
		waiting[t.lastID] = m
		list = append(list, &packets.PublishPacket{
			FixedHeader: packets.FixedHeader{MessageType: packets.Publish, Qos: bridgeQoS, Retain: from.Retain},
			TopicName:   m.Key,
			MessageID:   t.lastID,
			Payload:     from.Payload,
		})
	}

	if err := t.write(list...); err != nil {
		t.fail(err)
	}
	for len(waiting) > 0 {
		select {
		case id := <-t.acks:
			if m := waiting[id]; m != nil {
				t.progress()
				m.Err = nil
				delete(waiting, id)
			}
		case <-t.lost:
			if len(t.acks) == 0 {
				t.blameLoneMessage(batch, began)
				return t.mqttReason()
			}
		}
	}
	return nil
}
