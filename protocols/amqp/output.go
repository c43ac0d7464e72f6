package amqp

import (
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/protocols/amqp/wire"
	"github.com/trivium-mq/trivium/protocols/flow"
)

var framing = flow.Framing{Heartbeat: string(wire.AppendHeartbeat(nil)), Trace: traceOutput}

// send appends one method to the output, unless connection.close has been sent. Safe to call from any
// goroutine.
func (c *conn) send(channel uint16, m wire.Method) {
	out := c.out
	out.Lock()
	defer out.UnlockAndWake(len(out.Buf))
	if out.Open() {
		out.Buf = wire.AppendMethod(out.Buf, channel, m)
	}
}

// sendCloseOk answers connection.close. No frame follows it.
func (c *conn) sendCloseOk() {
	c.out.AnswerClose(wire.AppendMethod(nil, 0, &wire.ConnectionCloseOk{}))
}

// growOutput enlarges the output for a large message in one step. The caller holds the lock of out.
func (c *conn) growOutput(d *kernel.Delivery) {
	if size := d.Record.Size; size >= flow.LargeMessage {
		frames := size/(c.frameMax-wire.FrameOverhead) + 4
		c.out.Grow(size + frames*wire.FrameOverhead + d.Record.HeaderCount()*8 + 1024)
	}
}
