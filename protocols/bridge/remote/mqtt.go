package remote

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/url"
	"slices"
	"sync/atomic"
	"time"

	"github.com/eclipse/paho.golang/packets"
	"github.com/eclipse/paho.golang/paho"
	paholog "github.com/eclipse/paho.golang/paho/log"
	"github.com/eclipse/paho.golang/paho/session/state"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/protocols/bridge/shovel"
	"github.com/trivium-mq/trivium/protocols/mqtt"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// bridgeQoS is the QoS of both sources and targets. QoS 0 has no confirm. QoS 2 would not help, because a shovel may
// repeat messages at any QoS. A single level is used because brokers do not keep the order between levels.
const bridgeQoS = 1

const (
	// pingInterval is how often a connection pings its broker, which keeps bytes moving on an idle link; see link.
	pingInterval = 10 * time.Second
	// A broker may not count the parts of a packet as signs of life, and a PINGREQ waits behind a large message. An
	// MQTT 5 target therefore asks for a long keep alive, which the broker can lower. An MQTT 3 broker cannot lower the
	// value, and would refuse the connection.
	keepAliveSeconds     = 60
	longKeepAliveSeconds = 1200
	// noTimeout replaces the library's timeout for a SUBACK, which may follow a large message.
	noTimeout = 365 * 24 * time.Hour
	// ackInterval is how often the client library sends the acknowledgements that have gathered.
	ackInterval = 20 * time.Millisecond
)

// mqttConn is a connection to another MQTT 5 broker.
type mqttConn struct {
	client  *paho.Client
	conn    net.Conn // for packets
	socket  net.Conn // see dialMQTTSocket
	session *state.State
	limits  *paho.ConnackProperties
	traffic traffic
	failure
}

// pinger implements paho.Pinger. Unlike the library's pinger it has no timeout, because the link detects a dead
// connection.
type pinger struct{}

func (pinger) Run(ctx context.Context, conn net.Conn, keepAlive uint16) error {
	interval := pingInterval
	if keepAlive > 0 {
		interval = min(interval, time.Duration(keepAlive)*time.Second/2)
	}
	for wakeup.Sleep(ctx, interval) {
		if _, err := packets.NewControlPacket(packets.PINGREQ).WriteTo(conn); err != nil {
			return err
		}
	}
	return nil
}

func (pinger) PacketSent()             {}
func (pinger) PacketReceived()         {}
func (pinger) PingResp()               {}
func (pinger) SetDebug(paholog.Logger) {}

// disconnected is the reason code of a DISCONNECT from the broker.
type disconnected byte

func (d disconnected) Error() string {
	if d == packets.DisconnectSessionTakenOver {
		return "session takeover: another client has connected with the same client ID (reason code 0x8e)"
	}
	return fmt.Sprintf("disconnected with reason code %#x", byte(d))
}

// messageFaults are the reason codes of a DISCONNECT that one PUBLISH can cause (MQTT 5 section 3.14.2.1).
var messageFaults = []disconnected{0x80, 0x81, 0x82, 0x83, 0x90, 0x95, 0x99, 0x9a}

// mqttReason returns why an MQTT connection has ended. MQTT 3 cannot report a takeover, and not every later broker does.
func (f *failure) mqttReason() error {
	if isHangUp(f.reason) {
		return fmt.Errorf("%w; if that repeats, it may be a takeover by a client with the same client ID", f.reason)
	}
	return f.reason
}

// blameLoneMessage sets the outcome of a batch of one message, if the broker has closed the connection in answer to it.
// began is when the batch was sent. After the keep alive, a close may be the broker's timeout.
func (f *failure) blameLoneMessage(batch []*shovel.Message, began time.Time) {
	switch code, _ := f.reason.(disconnected); {
	case len(batch) > 1 || batch[0].Err == nil:
	case code == packets.DisconnectNotAuthorized:
		batch[0].Err = shovel.Denial(f.reason)
	case slices.Contains(messageFaults, code), isHangUp(f.reason) && time.Since(began) < keepAliveSeconds*time.Second:
		batch[0].Err = shovel.HangUp(f.mqttReason())
	}
}

// errMQTTVersion means that a broker has refused the protocol level of a CONNECT.
var errMQTTVersion = errors.New("the broker does not support this version of MQTT")

// openMQTT opens an endpoint with the version that its URI names. By default that is 5, or 3.1.1 if the broker says
// that it lacks 5. No other failure causes the fallback, because MQTT 3.1.1 drops the properties of messages.
func openMQTT[T any](
	ctx context.Context,
	spec *shovel.Spec,
	u *url.URL,
	v5, v3 func(context.Context, *shovel.Spec, *url.URL) (T, error),
) (T, error) {
	version := u.Query().Get(shovel.ParameterVersion)
	if version != shovel.MQTT311 {
		opened, err := v5(ctx, spec, u)
		if version != "" || !errors.Is(err, errMQTTVersion) {
			return opened, err
		}
	}
	return v3(ctx, spec, u)
}

// dialMQTTSocket returns the connection for the packets, and the socket below TLS, whose Close never waits.
func dialMQTTSocket(ctx context.Context, u *url.URL, t *traffic) (conn, socket net.Conn, err error) {
	secure, err := tlsConfig(u)
	if err != nil {
		return nil, nil, err
	}
	socket, err = dialLink(ctx, hostPort(u, "1883", "8883"), t)
	if err != nil {
		return nil, nil, err
	}

	conn, err = handshake(ctx, socket, secure)
	return conn, socket, err
}

// connackWatch notes whether a broker answers with the CONNACK by which MQTT 3 refuses a protocol
// level. The library for MQTT 5 takes that for a malformed packet.
type connackWatch struct {
	net.Conn
	start   []byte // the first bytes that were read
	refused atomic.Bool
}

func (c *connackWatch) Read(b []byte) (int, error) {
	const refusal = "\x20\x02\x00\x01"
	n, err := c.Conn.Read(b)
	if missing := len(refusal) - len(c.start); missing > 0 {
		c.start = append(c.start, b[:min(n, missing)]...)
		c.refused.Store(string(c.start) == refusal)
	}
	return n, err
}

// dial connects. It fills in the remaining fields of config and connect. buffer is nil for a target.
func (c *mqttConn) dial(
	ctx context.Context,
	u *url.URL,
	buffer *prefetch,
	config paho.ClientConfig,
	connect *paho.Connect,
) error {
	conn, socket, err := dialMQTTSocket(ctx, u, &c.traffic)
	if err != nil {
		return err
	}

	watch := &connackWatch{Conn: conn}
	c.conn, c.socket, c.session = packets.NewThreadSafeConn(buffer.limit(watch)), buffer.limit(socket), state.NewInMemory()
	c.lost = make(chan struct{})
	config.Conn, config.Session = c.conn, c.session
	config.PingHandler, config.PacketTimeout = pinger{}, noTimeout
	config.OnClientError = c.fail
	config.OnServerDisconnect = func(d *paho.Disconnect) { c.fail(disconnected(d.ReasonCode)) }
	if id := u.Query().Get(shovel.ParameterClientID); id != "" {
		connect.ClientID = id
	}

	connect.Username, connect.UsernameFlag = u.User.Username(), u.User != nil
	if password, ok := u.User.Password(); ok {
		connect.Password, connect.PasswordFlag = []byte(password), true
	}

	c.client = paho.NewClient(config)
	ack, err := c.client.Connect(ctx, connect)
	if err != nil {
		_ = socket.Close() // the library may have closed it
		switch {
		case watch.refused.Load(), ack != nil && ack.ReasonCode == packets.ConnackUnsupportedProtocolVersion:
			err = errMQTTVersion
		case ack != nil:
			err = fmt.Errorf("the broker has refused the connection with reason code %#x", ack.ReasonCode)
		case isHangUp(err):
			err = fmt.Errorf("%w; if the broker lacks MQTT 5, add version=3.1.1 to the URI", err)
		}
		return err
	}
	c.limits = ack.Properties
	return nil
}

// awaitLoss waits for the cause of a lost connection. Call it when a request has failed with err. The client library
// first fails its pending requests with a general error, and only then reports the cause, such as a DISCONNECT from the
// broker. When awaitLoss returns, c.reason holds that cause, or err if none was reported within closeTimeout.
func (c *mqttConn) awaitLoss(err error) {
	select {
	case <-c.lost:
	case <-time.After(closeTimeout):
		c.fail(err)
	}
}

// Close disconnects within closeTimeout.
func (c *mqttConn) Close() {
	c.fail(net.ErrClosed)
	timer := time.AfterFunc(closeTimeout, func() { _ = c.socket.Close() })
	defer timer.Stop()
	_ = c.client.Disconnect(&paho.Disconnect{}) // it closes the socket even if it fails
	_ = c.session.Close()                       // it is in memory
}

// mqttSource subscribes at another broker, in a session that outlives the connection.
type mqttSource struct {
	mqttConn
	filter string
	buffer *prefetch
	acked  time.Time // of the latest acknowledgement
}

func openMQTTSource(ctx context.Context, spec *shovel.Spec, u *url.URL) (shovel.Source, error) {
	s := &mqttSource{
		filter: spec.Source.Topic,
		buffer: newPrefetch(spec.PrefetchCount()),
	}
	config := paho.ClientConfig{
		EnableManualAcknowledgment: true,
		SendAcksInterval:           ackInterval,
		OnPublishReceived:          []func(paho.PublishReceived) (bool, error){s.arrive},
	}
	connect := &paho.Connect{
		ClientID:  clientName(spec, "In"),
		KeepAlive: keepAliveSeconds,
		Properties: &paho.ConnectProperties{
			SessionExpiryInterval: new(uint32(subscriptionExpiry / time.Second)),
			ReceiveMaximum:        new(uint16(spec.PrefetchCount())),
			RequestProblemInfo:    true,
		},
	}
	if err := s.dial(ctx, u, s.buffer, config, connect); err != nil {
		return nil, err
	}

	// The SUBACK may follow more messages of the session than the buffer holds.
	subscribed := make(chan struct{})
	go func() {
		s.subscribe(context.WithoutCancel(ctx))
		for _, old := range spec.Cancelled {
			if old.Filter != "" {
				// A refusal means that the session has no such subscription, and Receive reports a lost connection.
				_, _ = s.client.Unsubscribe(context.WithoutCancel(ctx), &paho.Unsubscribe{Topics: []string{old.Filter}})
			}
		}
		close(subscribed)
	}()

	select {
	case <-subscribed:
	case <-time.After(subscribeWait):
	}
	return s, nil
}

// subscribeWait is how long a source waits for its SUBACK before it reads.
const subscribeWait = time.Second

// subscribe subscribes to the filter. If that fails, it ends the source.
func (s *mqttSource) subscribe(ctx context.Context) {
	// Retain Handling 1 asks for the retained messages only if the subscription is new.
	options := paho.SubscribeOptions{Topic: s.filter, QoS: bridgeQoS, RetainAsPublished: true, RetainHandling: 1}
	suback, err := s.client.Subscribe(ctx, &paho.Subscribe{Subscriptions: []paho.SubscribeOptions{options}})
	if err == nil {
		return
	}

	err = fmt.Errorf("subscribe to '%s': %w", s.filter, err)
	isRefused := suback != nil || errors.Is(err, paho.ErrInvalidArguments)
	if isRefused {
		s.fail(err)
		return
	}
	s.awaitLoss(err)
}

// arrive buffers a message. The client keeps the packet until it is acknowledged.
func (s *mqttSource) arrive(received paho.PublishReceived) (bool, error) {
	p := received.Packet
	properties, err := p.Packet().Properties.Pack(packets.PUBLISH)
	if err != nil {
		s.fail(err) // the message stays unacknowledged at its broker
		return false, err
	}

	publication := mqtt.Publication{
		Topic:      p.Topic,
		QoS:        min(p.QoS, bridgeQoS),
		Retain:     p.Retain,
		Payload:    p.Payload,
		Properties: append(binary.AppendUvarint(nil, uint64(len(properties))), properties...),
	}
	m := &shovel.Message{Topic: p.Topic, Receipt: p, Redelivered: p.Duplicate()}
	m.View, m.Invalid = viewOfMQTT(&publication)
	if m.Invalid != nil { // the dead-letter queue gets its payload; without a view it blocks the shovel
		publication.Properties = []byte{0}
		m.View, _ = viewOfMQTT(&publication)
	}
	s.buffer.add(m, len(p.Payload)+len(properties))
	return true, nil
}

func viewOfMQTT(p *mqtt.Publication) (*kernel.View, error) {
	record, err := p.Record()
	if err != nil {
		return nil, err
	}
	return shovel.NewView(record, true)
}

// Receive implements shovel.Source.
func (s *mqttSource) Receive(ctx context.Context) ([]*shovel.Message, error) {
	return s.buffer.receive(ctx, s.lost, s.mqttReason)
}

// Settle implements shovel.Source.
func (s *mqttSource) Settle(_ context.Context, batch []*shovel.Message) error {
	s.acked = time.Now()
	for _, m := range batch {
		if err := s.client.Ack(m.Receipt.(*paho.Publish)); err != nil {
			s.awaitLoss(err)
			return s.mqttReason()
		}
	}
	return nil
}

// Lag implements shovel.Source. MQTT does not tell how many messages wait.
func (*mqttSource) Lag(context.Context) (int64, error) { return -1, nil }

// Close implements shovel.Source.
func (s *mqttSource) Close() {
	time.Sleep(time.Until(s.acked.Add(2 * ackInterval))) // the library sends the last acknowledgements
	s.mqttConn.Close()
}

// mqttTarget publishes to another broker.
type mqttTarget struct {
	mqttConn
	stallWatch
	mandatory bool // a message without subscribers is not stored anywhere else
}

func openMQTTServer(ctx context.Context, spec *shovel.Spec, u *url.URL) (shovel.Target, error) {
	t, err := dialMQTTTarget(ctx, u, &paho.Connect{ClientID: clientName(spec, "Out"), CleanStart: true, KeepAlive: longKeepAliveSeconds})
	if err != nil {
		return nil, err
	}
	t.mandatory = spec.Consumes()
	return t, nil
}

func dialMQTTTarget(ctx context.Context, u *url.URL, connect *paho.Connect) (*mqttTarget, error) {
	t := new(mqttTarget)
	t.stallWatch.traffic = &t.mqttConn.traffic
	if err := t.dial(ctx, u, nil, paho.ClientConfig{}, connect); err != nil {
		return nil, err
	}
	if t.limits != nil && t.limits.MaximumQoS != nil && *t.limits.MaximumQoS < bridgeQoS {
		t.Close()
		return nil, errors.New("the broker supports only QoS 0, so it confirms nothing")
	}
	return t, nil
}

// Send implements shovel.Target. Client.Publish would wait for each PUBACK in turn, so Send writes through the client's
// session, which also applies the Receive Maximum.
func (t *mqttTarget) Send(ctx context.Context, batch []*shovel.Message) error {
	if isClosed(t.lost) {
		return t.mqttReason()
	}

	began := time.Now()
	defer context.AfterFunc(ctx, func() { _ = t.socket.Close() })()
	defer t.idle()

	var packetsSent []*packets.Publish
	var acks []<-chan packets.ControlPacket
	for _, m := range batch {
		if len(acks) > 0 && m.Expired() { // while it waited for the earlier ones
			m.Err = shovel.ErrPostponed
			break
		}

		t.progress()
		p, err := t.packet(m)
		if err != nil {
			m.Err = shovel.Refusal(err)
			break
		}

		ack, err := t.session.AddToSession(ctx, p)
		if err == nil {
			_, err = p.WriteTo(t.conn)
		}
		if err != nil {
			t.awaitLoss(err)
			break
		}
		packetsSent, acks = append(packetsSent, p), append(acks, ack)
	}

	for i, ack := range acks {
		t.progress()
		var answer packets.ControlPacket
		select {
		case answer = <-ack:
		case <-t.lost:
			if len(ack) > 0 {
				answer = <-ack
			}
		}

		puback, ok := answer.Content.(*packets.Puback)
		if !ok {
			t.awaitLoss(errors.New("the connection was lost"))
			break
		}
		batch[i].Err = t.outcome(puback.ReasonCode, packetsSent[i].Retain)
	}

	if !isClosed(t.lost) {
		return nil
	}
	t.blameLoneMessage(batch, began)
	return t.mqttReason()
}

func (t *mqttTarget) packet(m *shovel.Message) (*packets.Publish, error) {
	from := mqtt.NewPublication(m.View, m.Topic)
	p := &packets.Publish{
		Topic:      m.Key,
		QoS:        bridgeQoS,
		Retain:     from.Retain,
		Payload:    from.Payload,
		Properties: &packets.Properties{},
	}
	if t.limits != nil {
		p.Retain = p.Retain && t.limits.RetainAvailable
		const framing = 9 // the fixed header, the topic's length and the packet ID
		if limit := t.limits.MaximumPacketSize; limit != nil &&
			framing+len(p.Topic)+len(from.Properties)+len(p.Payload) > int(*limit) {
			return nil, fmt.Errorf("the message exceeds the broker's maximum packet size of %d bytes", *limit)
		}
	}
	return p, p.Properties.Unpack(bytes.NewBuffer(from.Properties), packets.PUBLISH)
}

// outcome converts the reason code of a PUBACK (MQTT 5 section 3.4.2.1).
func (t *mqttTarget) outcome(code byte, retained bool) error {
	switch {
	case code == packets.PubackNoMatchingSubscribers && t.mandatory && !retained:
		return shovel.Refusal(errors.New("no subscription matches the topic"))
	case code < packets.PubackUnspecifiedError:
		return nil
	case code == packets.PubackNotAuthorized:
		return shovel.Denial(fmt.Errorf("the broker has denied the message with reason code %#x (not authorized)", code))
	case code == packets.PubackTopicNameInvalid, code == packets.PubackPayloadFormatInvalid:
		return shovel.Refusal(fmt.Errorf("the broker has refused the message with reason code %#x", code))
	}
	return fmt.Errorf("the broker has rejected the message with reason code %#x", code)
}
