package amqp

import (
	"reflect"

	"github.com/trivium-mq/trivium/kernel/broker/packettrace"
	"github.com/trivium-mq/trivium/kernel/rules/fieldtable"
	"github.com/trivium-mq/trivium/protocols/amqp/wire"
)

// nextFrame reads a frame, as wire.FrameReader.Next does, and traces it.
func (c *conn) nextFrame() (wire.Frame, error) {
	fr, err := c.frames.Next()
	if c.out.Tap.On() && err == nil {
		traceFrame(&c.out.Tap, packettrace.In, fr)
	}
	return fr, err
}

// traceOutput traces the frames in b.
func traceOutput(tap *packettrace.Tap, b []byte) {
	for {
		fr, rest, ok := wire.CutFrame(b)
		if !ok {
			return
		}
		traceFrame(tap, packettrace.Out, fr)
		b = rest
	}
}

func traceFrame(tap *packettrace.Tap, dir packettrace.Direction, fr wire.Frame) {
	tap.Add(dir, len(fr.Payload)+wire.FrameOverhead, func(d *packettrace.Description) {
		if fr.Channel != 0 {
			d.Fields.Value("channel", fr.Channel)
		}
		switch fr.Type {
		case wire.FrameMethod:
			describeMethod(d, fr.Payload)
		case wire.FrameHeader:
			describeHeader(d, fr.Payload)
		case wire.FrameBody:
			d.Name = "body"
			d.Content.Bytes("payload", fr.Payload)
		default:
			d.Name = "heartbeat"
		}
	})
}

func describeMethod(d *packettrace.Description, payload []byte) {
	m, err := wire.ReadMethod(payload)
	if err != nil {
		d.Name = "invalid method"
		return
	}

	d.Name = m.ID().String()
	d.Fields.Struct(m, func(name string, value reflect.Value) bool {
		if name == "response" || name == "challenge" || name == "new_secret" {
			d.Fields.Value(name, "(hidden)")
			return true
		}
		table, ok := value.Interface().(wire.Table)
		if ok {
			describeTable(&d.Fields, name, table)
		}
		return ok
	})
}

func describeHeader(d *packettrace.Description, payload []byte) {
	d.Name = "header"
	var p wire.Properties
	_, size, err := wire.ParseHeader(payload, &p)
	if err != nil {
		d.Name = "invalid header"
		return
	}

	d.Fields.Value("body_size", size)
	d.Content.Struct(&p, func(name string, value reflect.Value) bool {
		text, isText := value.Interface().([]byte)
		switch {
		case name == "flags" || value.IsZero():
		case name == "headers":
			table, _ := fieldtable.Read(text) // ParseHeader has checked it
			describeTable(&d.Content, name, table)
		case isText:
			d.Content.Bytes(name, text)
		default:
			return false
		}
		return true
	})
}

func describeTable(p *packettrace.Pairs, name string, table wire.Table) {
	if len(table) == 0 {
		return
	}
	p.Group(name, func() {
		for _, f := range table {
			if inner, ok := f.Value.(wire.Table); ok {
				describeTable(p, f.Name, inner)
			} else {
				p.Any(f.Name, f.Value, nil)
			}
		}
	})
}
