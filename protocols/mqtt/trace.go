package mqtt

import (
	"github.com/trivium-mq/trivium/kernel/broker/packettrace"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
)

// takePacket returns the next buffered packet, as wire.Reader.Take does, and traces it.
func (c *conn) takePacket() (first byte, body []byte, ok bool, err error) {
	first, body, ok, err = c.reader.Take()
	if ok && c.tap.On() {
		c.trace(packettrace.In, c.version, first, body)
	}
	return first, body, ok, err
}

// traceOutput traces the packets in b.
func (c *conn) traceOutput(b []byte) {
	c.out.mu.Lock()
	version := c.out.version
	c.out.mu.Unlock()
	for {
		first, body, rest, ok := wire.CutPacket(b)
		if !ok {
			return
		}
		c.trace(packettrace.Out, version, first, body)
		b = rest
	}
}

func (c *conn) trace(dir packettrace.Direction, version, first byte, body []byte) {
	var length [4]byte
	size := 1 + len(wire.AppendVarint(length[:0], len(body))) + len(body)
	c.tap.Add(dir, size, func(d *packettrace.Description) {
		d.Name = wire.Describe(version, first, body, &d.Fields, &d.Content)
	})
}
