package laws

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"time"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire/wiretest"
)

// The MQTT clients send single packets, because no library lets an application reject a message, or hold one while it
// acknowledges the next.
type mqttClient struct {
	*wiretest.Client
	answer  *wire.ConnectAnswer
	network *network
	checker *mqttChecker
}

// hello returns the CONNECT of a login. With a client ID, the session is persistent.
func hello(l login, clientID string) wiretest.ConnectRequest {
	req := wiretest.ConnectRequest{
		Version:     wire.V5,
		Clean:       clientID == "",
		ClientID:    clientID,
		HasUser:     true,
		User:        l.user,
		HasPassword: true,
		Password:    []byte(password(l.user)),
	}

	if l.protocol == mqtt3 {
		req.Version = wire.V311
	}
	if clientID != "" {
		req.SessionExpiry = 3600
	}
	return req
}

func dialMQTT(s *sockets, l login, req wiretest.ConnectRequest) (*mqttClient, error) {
	socket, err := s.dial(l.at.MQTT)
	if err != nil {
		return nil, err
	}

	req.TopicAliasMaximum = uint16(s.profile.topicAliases)
	req.Legacy = req.Version == wire.V311 && s.profile.usesMQTT31
	if req.Legacy && req.ClientID == "" { // MQTT 3.1 requires one
		req.ClientID = harness.Name("legacy")
	}

	c := &mqttClient{
		Client:  wiretest.NewClient(nil, socket, req.Version),
		network: s.network,
		checker: newMQTTChecker(req, s.network.limits),
	}
	if err := c.send(req.Append(nil)); err != nil {
		return nil, err
	}
	_, body, err := c.readPacket(harness.Timeout)
	if err != nil {
		return nil, err
	}

	c.answer, err = wiretest.ParseConnack(req.Version, body)
	if err != nil {
		return nil, err
	}
	if c.answer.Code != wire.Success {
		return nil, fmt.Errorf("CONNACK %#x: %s", c.answer.Code, c.answer.Reason)
	}
	return c, nil
}

// readPacket returns the next packet, and checks the law of conformance.
func (c *mqttClient) readPacket(timeout time.Duration) (first byte, body []byte, err error) {
	first, body, err = c.ReadPacketWithin(timeout)
	if _, isMalformed := errors.AsType[*wire.Error](err); err != nil && !isMalformed {
		return 0, nil, err
	}

	if err == nil {
		err = c.checker.check(first, body)
	}
	if err != nil {
		return 0, nil, c.network.report(broken(conformance, "an MQTT packet is wrong", "client %q of level %d got %#x %.60q: %v",
			c.checker.request.ClientID, c.Version, first, body, err))
	}
	return first, body, nil
}

// send writes packets. It is safe for concurrent use.
func (c *mqttClient) send(packets []byte) error {
	_, err := c.Write(packets)
	return err
}

func (c *mqttClient) acknowledge(packetType byte, id uint16, code wire.Code) error {
	c.checker.acknowledge(packetType, id, code)
	return c.send(wire.AppendAck(nil, packetType, c.Version, id, code))
}

// readAck reads the next packet, which must be an acknowledgement.
func (c *mqttClient) readAck() (packetType byte, id uint16, code wire.Code, err error) {
	first, body, err := c.readPacket(harness.Timeout)
	if err != nil {
		return 0, 0, 0, err
	}

	packetType = first >> 4
	if packetType != wire.Puback && packetType != wire.Pubrec && packetType != wire.Pubcomp {
		return 0, 0, 0, fmt.Errorf("got the packet %d (%q), want an acknowledgement", packetType, body)
	}
	id, code, err = wire.ParseAck(packetType, c.Version, body)
	return packetType, id, code, err
}

// disconnect sends a DISCONNECT, and waits until the broker has closed the connection.
func (c *mqttClient) disconnect(code wire.Code) error {
	if err := c.send(wire.AppendDisconnect(nil, c.Version, code, "")); err != nil {
		return err
	}

	_, _, err := c.readPacket(harness.Timeout)
	if errors.Is(err, io.EOF) {
		return nil
	}
	return fmt.Errorf("got the error %v, want the end of the connection", err)
}

// An mqttPublisher uses the lowest packet IDs again and again, and in MQTT 5 as many topic aliases as it may.
type mqttPublisher struct {
	*mqttClient
	login   login
	aliases map[string]uint16
}

func openMQTTPublisher(s *sockets, l login) (*mqttPublisher, error) {
	c, err := dialMQTT(s, l, hello(l, ""))
	return &mqttPublisher{c, l, map[string]uint16{}}, err
}

func (p *mqttPublisher) publish(ctx context.Context, messages []*message) error {
	if messages[0].manner == resent {
		return p.resend(ctx, messages[0])
	}

	for window := range slices.Chunk(messages, int(p.answer.ReceiveMaximum)) {
		if err := p.publishTogether(window); err != nil {
			return err
		}
	}
	return nil
}

func (p *mqttPublisher) publishTogether(messages []*message) error {
	var packets []byte
	for i, m := range messages {
		frame := p.frame(m, uint16(i+1))
		if alias, ok := p.aliases[m.mqttTopic()]; ok {
			frame.Alias, frame.Topic = alias, nil
		} else if len(p.aliases) < int(p.answer.TopicAliasMaximum) {
			frame.Alias = uint16(len(p.aliases) + 1)
			p.aliases[m.mqttTopic()] = frame.Alias
		}
		packets, _, _ = frame.Append(packets)
	}

	if err := p.send(packets); err != nil {
		return err
	}
	return p.complete(messages)
}

func (c *mqttClient) frame(m *message, id uint16) wire.Frame {
	frame := wire.Frame{
		Version:    c.Version,
		QoS:        m.qos,
		Retain:     m.retain,
		ID:         id,
		Topic:      []byte(m.mqttTopic()),
		Payload:    []byte(m.body()),
		Properties: m.properties().toMQTT(),
	}

	if m.ttl > 0 {
		frame.Properties = wire.AppendFour(frame.Properties, wire.PropMessageExpiry, uint32(m.ttl+999)/1000)
	}
	if m.manner == twice {
		frame.Properties = wire.AppendUser(frame.Properties, deduplicationHeader, m.id)
	}
	if m.schedule == byHeader {
		frame.Properties = wire.AppendUser(frame.Properties, deliveryTimeHeader, fmt.Sprint(m.deliveryTime()))
	}
	return frame
}

// complete reads the answers to messages that were sent with the packet IDs from 1.
func (c *mqttClient) complete(messages []*message) error {
	for open := len(messages); open > 0; {
		packetType, id, code, err := c.readAck()
		if err != nil {
			return err
		}
		if id == 0 || int(id) > len(messages) {
			return fmt.Errorf("got an acknowledgement for the unknown packet %d", id)
		}

		if packetType != wire.Pubcomp {
			messages[id-1].outcome = mqttOutcome(code)
		}
		if packetType != wire.Pubrec || code >= wire.UnspecifiedError {
			open--
		} else if err := c.acknowledge(wire.Pubrel, id, wire.Success); err != nil {
			return err
		}
	}
	return nil
}

func mqttOutcome(code wire.Code) outcome {
	switch {
	case code >= wire.UnspecifiedError:
		return outcome{refused, fmt.Errorf("reason code %#x", code)}
	case code == wire.NoMatchingSubscribers:
		return outcome{answer: unroutable}
	}
	return outcome{answer: accepted}
}

// resend publishes with QoS 2 in a persistent session, as a client does whose connection breaks before the PUBREC
// reaches it. The broker must store the message once.
func (p *mqttPublisher) resend(ctx context.Context, m *message) error {
	attempt := func(isDuplicate bool, then func(*mqttClient) error) error {
		s := newSockets(ctx)
		defer s.drop()
		c, err := dialMQTT(s, p.login, hello(p.login, "sender-"+m.id))
		if err != nil {
			return err
		}

		frame := c.frame(m, 1)
		frame.Dup = isDuplicate
		packet, _, _ := frame.Append(nil)
		if err := c.send(packet); err != nil {
			return err
		}
		return then(c)
	}

	err := attempt(false, func(c *mqttClient) error {
		_, _, _, err := c.readAck()
		return err
	})
	if err != nil {
		return err
	}
	return attempt(true, func(c *mqttClient) error { return c.complete([]*message{m}) })
}

// A sessionState is what a client keeps between the connections of a session: the packet IDs of the messages that it
// has accepted with QoS 2, until their PUBREL (MQTT 5.0, 4.3.3).
type sessionState struct{ awaitsRelease sync.Map }

// An mqttSubscriber reads the packets of one connection.
type mqttSubscriber struct {
	*mqttClient
	subscription  *subscription
	state         *sessionState
	isPersistent  bool
	wantsRetained bool       // also the messages that follow a SUBSCRIBE go to the consumer
	answers       chan error // to SUBSCRIBE and UNSUBSCRIBE; closed with the connection
}

// subscribeMQTT connects a subscriber. state is nil for a clean session.
func subscribeMQTT(s *subscription, l login, c consumption, state *sessionState) error {
	req := hello(l, c.session)
	req.ReceiveMaximum = uint16(c.prefetch)
	client, err := dialMQTT(s.sockets, l, req)
	if err != nil {
		return err
	}

	sub := &mqttSubscriber{mqttClient: client, subscription: s, state: state, isPersistent: state != nil, answers: make(chan error, 1)}
	if state == nil {
		sub.state = &sessionState{}
	}
	s.leave = sub.leave
	go sub.read()

	if c.subscribe != "" {
		req := wiretest.SubscribeRequest{ID: 1, Filters: []wire.Filter{{Name: c.subscribe, QoS: c.qos}}}
		err = sub.request(req.Append(nil, client.Version))
	}

	if c.unsubscribe != "" {
		req := wiretest.UnsubscribeRequest{ID: 1, Filters: []string{c.unsubscribe}}
		err = sub.request(req.Append(nil, client.Version))
	}
	return err
}

// request sends a packet and waits for its answer.
func (s *mqttSubscriber) request(packet []byte) error {
	if err := s.send(packet); err != nil {
		return err
	}

	select {
	case err, isOpen := <-s.answers:
		if !isOpen {
			return io.EOF
		}
		return err
	case <-time.After(harness.Timeout):
		return context.DeadlineExceeded
	}
}

// leave disconnects. The answer to a PINGREQ shows that the connection has carried all dispositions.
func (s *mqttSubscriber) leave(departure) error {
	if err := s.request(wiretest.AppendPingreq(nil)); err != nil {
		return err
	}
	if err := s.request(wire.AppendDisconnect(nil, s.Version, wire.Success, "")); !errors.Is(err, io.EOF) {
		return fmt.Errorf("got the error %v, want the end of the connection", err)
	}
	return nil
}

func (s *mqttSubscriber) read() {
	defer close(s.subscription.parcels)
	defer close(s.answers)

	for {
		first, body, err := s.readPacket(time.Hour)
		if err == nil {
			err = s.handle(first, body)
		}
		if err != nil {
			return
		}
	}
}

func (s *mqttSubscriber) handle(first byte, body []byte) error {
	switch packetType := first >> 4; packetType {
	case wire.Publish:
		var m wire.Message
		if err := m.Parse(s.Version, first, body); err != nil {
			return err
		}
		return s.receive(m)

	case wire.Pubrel:
		id, _, err := wire.ParseAck(packetType, s.Version, body)
		s.state.awaitsRelease.Delete(id)
		return errors.Join(err, s.acknowledge(wire.Pubcomp, id, wire.Success))

	case wire.Suback:
		_, codes, err := wiretest.ParseSuback(packetType, s.Version, body)
		if err == nil && wire.Code(codes[0]) >= wire.UnspecifiedError {
			err = fmt.Errorf("SUBACK %#x", codes[0])
		}
		s.answers <- err

	case wire.Unsuback, wire.Pingresp:
		s.answers <- nil
	}
	return nil
}

// receive passes a message to the consumer, unless it repeats one with QoS 2, or is an unwanted retained one.
func (s *mqttSubscriber) receive(m wire.Message) error {
	settle := func(d disposition, _ bool) (certainty, error) {
		code := wire.Success
		switch d {
		case hold:
			return sentOnly, nil
		case reject:
			code = wire.UnspecifiedError
		case requeue, release:
			return unsure, errors.ErrUnsupported
		}

		switch {
		case m.QoS == 0:
			return confirmed, nil
		case m.QoS == 1:
			return sentOnly, s.acknowledge(wire.Puback, m.ID, code)
		case d == reject:
			return sentOnly, s.acknowledge(wire.Pubrec, m.ID, code)
		}

		// From now on the client knows a repetition by its packet ID.
		s.state.awaitsRelease.Store(m.ID, true)
		if s.isPersistent {
			return durable, s.acknowledge(wire.Pubrec, m.ID, code)
		}
		return sentOnly, s.acknowledge(wire.Pubrec, m.ID, code)
	}

	_, isRepeated := s.state.awaitsRelease.Load(m.ID)
	if (m.Retain && !s.wantsRetained) || (m.QoS == 2 && isRepeated) {
		_, err := settle(accept, false)
		return err
	}
	s.subscription.deliver(parcel{contentOfMQTT(s.Version, m), settle})
	return nil
}
