package main

import (
	"bufio"
	"bytes"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"syscall"
	"time"
)

// mqttConn is a minimal MQTT 3.1.1 client.
type mqttConn struct {
	net.Conn
	r   *bufio.Reader
	buf []byte
	id  uint16

	sessionPresent bool
}

func str(b []byte, s string) []byte {
	return append(binary.BigEndian.AppendUint16(b, uint16(len(s))), s...)
}

func packet(b []byte, first byte, body []byte) []byte {
	return append(binary.AppendUvarint(append(b, first), uint64(len(body))), body...)
}

// login describes a connection and its CONNECT packet.
type login struct {
	client, user, password string
	clean                  bool
	// expiry, if set, selects MQTT 5 with that session expiry. Such a connection can only disconnect.
	expiry  time.Duration
	source  net.Addr      // nil for any
	buffer  int           // bytes
	tls     *tls.Config   // nil for none; such a connection can only be closed
	timeout time.Duration // of the handshakes; 0 for none
}

// sourceAddress spreads clients over 200 loopback addresses.
func sourceAddress(client int) net.Addr {
	return &net.TCPAddr{IP: net.IPv4(127, 0, 1, byte(1+client%200))}
}

func (l *login) packet() []byte {
	var flags byte
	if l.clean {
		flags |= 0x02
	}
	if l.user != "" {
		flags |= 0xC0
	}
	body := append(str(nil, "MQTT"), 4, flags, 0, 0)
	if l.expiry > 0 {
		const sessionExpiryInterval = 0x11
		body = append(str(nil, "MQTT"), 5, flags, 0, 0, 5, sessionExpiryInterval)
		body = binary.BigEndian.AppendUint32(body, uint32(l.expiry.Round(time.Second).Seconds()))
	}
	body = str(body, l.client)
	if l.user != "" {
		body = str(str(body, l.user), l.password)
	}
	return packet(nil, 0x10, body)
}

// dialMQTT connects to the broker. small selects small client buffers.
func dialMQTT(addr, client string, clean, small bool) (*mqttConn, error) {
	l := login{client: client, clean: clean}
	if !small {
		l.buffer = 256 << 10
	}
	return dial(addr, l)
}

func dial(addr string, l login) (*mqttConn, error) {
	dialer := net.Dialer{Timeout: time.Minute, LocalAddr: l.source, KeepAlive: -1}
	c, err := dialer.Dial("tcp", addr)
	if err != nil {
		return nil, err
	}
	if l.tls != nil {
		c = tls.Client(c, l.tls)
	}
	if l.timeout > 0 {
		defer time.AfterFunc(l.timeout, func() { _ = c.SetDeadline(time.Now()) }).Stop()
	}

	m := &mqttConn{Conn: c, r: bufio.NewReaderSize(c, l.buffer)}
	if _, err := c.Write(l.packet()); err != nil {
		return nil, errors.Join(err, c.Close())
	}
	kind, p, err := m.read()
	if err == nil && (kind != 0x20 || len(p) < 2 || p[1] != 0) {
		err = fmt.Errorf("CONNACK: % x %x", p, kind)
	}
	if err != nil {
		return nil, errors.Join(err, c.Close())
	}
	m.sessionPresent = p[0]&1 != 0
	return m, nil
}

// disconnect sends DISCONNECT and waits until the broker has closed the connection. It answers with
// a reset, so that no socket stays in TIME_WAIT.
func (m *mqttConn) disconnect() error {
	_, err := m.Write([]byte{0xE0, 0})
	for err == nil {
		_, _, err = m.read()
	}
	if errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET) {
		err = m.Conn.(*net.TCPConn).SetLinger(0)
	}
	return errors.Join(err, m.Close())
}

// expect reads one QoS 1 publish, checks it and acknowledges it.
func (m *mqttConn) expect(topic string, payload []byte) error {
	kind, p, err := m.read()
	if err != nil {
		return fmt.Errorf("waiting for the message: %w", err)
	}
	rest, ok := bytes.CutPrefix(p, str(nil, topic))
	if kind&0xF6 != 0x32 || !ok || len(rest) < 2 || !bytes.Equal(rest[2:], payload) {
		return fmt.Errorf("got packet %x %q, want a QoS 1 publish to %s", kind, p, topic)
	}
	_, err = m.Write([]byte{0x40, 2, rest[0], rest[1]})
	return err
}

// read reads a packet, whose body is valid until the next call.
func (m *mqttConn) read() (kind byte, body []byte, err error) {
	if kind, err = m.r.ReadByte(); err != nil {
		return 0, nil, err
	}
	n, err := binary.ReadUvarint(m.r)
	if err != nil {
		return 0, nil, err
	}
	if uint64(cap(m.buf)) < n {
		m.buf = make([]byte, n)
	}
	m.buf = m.buf[:n]
	_, err = io.ReadFull(m.r, m.buf)
	return kind, m.buf, err
}

// subscribe subscribes at QoS 1.
func (m *mqttConn) subscribe(filters ...string) error {
	granted, err := m.trySubscribe(filters...)
	if err == nil && granted != len(filters) {
		err = fmt.Errorf("got QoS 1 for %d of %d filters", granted, len(filters))
	}
	return err
}

// trySubscribe is subscribe for filters that the broker may refuse.
func (m *mqttConn) trySubscribe(filters ...string) (granted int, err error) {
	m.id++
	body := binary.BigEndian.AppendUint16(nil, m.id)
	for _, f := range filters {
		body = append(str(body, f), 1)
	}
	if _, err := m.Write(packet(nil, 0x82, body)); err != nil {
		return 0, err
	}
	kind, p, err := m.read()
	if err != nil {
		return 0, err
	}
	if kind != 0x90 || len(p) < 2 {
		return 0, fmt.Errorf("got packet %x % x, want SUBACK", kind, p)
	}
	return bytes.Count(p[2:], []byte{1}), nil
}

// publish sends n messages at QoS 1, in batches of several hundred, and waits for their
// PUBACKs. It returns the duration of the slowest batch.
func (m *mqttConn) publish(
	n int,
	retain bool,
	message func(i int) (topic string, payload []byte),
) (slowest time.Duration, err error) {
	const lot = 1000
	first := byte(0x32)
	if retain {
		first |= 1
	}
	var out, body []byte
	for at := 0; at < n; {
		k := min(lot, n-at)
		out = out[:0]
		for i := range k {
			topic, payload := message(at + i)
			m.id = m.id%60000 + 1
			body = binary.BigEndian.AppendUint16(str(body[:0], topic), m.id)
			out = packet(out, first, append(body, payload...))
		}
		begin := time.Now()
		if _, err := m.Write(out); err != nil {
			return 0, err
		}
		for range k {
			kind, _, err := m.read()
			if err != nil {
				return 0, err
			}
			if kind != 0x40 {
				return 0, fmt.Errorf("got packet type %x, want PUBACK", kind)
			}
		}
		slowest = max(slowest, time.Since(begin))
		at += k
	}
	return slowest, nil
}
