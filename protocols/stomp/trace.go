package stomp

import (
	"slices"

	"github.com/trivium-mq/trivium/kernel/broker/packettrace"
	"github.com/trivium-mq/trivium/protocols/stomp/wire"
)

// connectHeaders are the headers of CONNECT that a trace shows. Any other may hold a password or an application's token.
var connectHeaders = []string{"accept-version", "host", "login", "heart-beat"}

func (c *conn) traceInput(f *wire.Frame) {
	if !c.Out.Tap.On() {
		return
	}

	if handlers[f.Command] == nil && !f.IsConnect() { // it may be a misspelt CONNECT
		f = &wire.Frame{Command: "invalid frame", Size: f.Size}
	}
	traceFrame(&c.Out.Tap, packettrace.In, f)
}

// traceOutput traces the frames in b.
func traceOutput(tap *packettrace.Tap, b []byte) {
	for len(b) > 0 {
		f := wire.ParseOutput(b)
		if f.Command == "" {
			f.Command = "heart-beat"
		}
		traceFrame(tap, packettrace.Out, &f)
		b = b[f.Size:]
	}
}

// traceFrame describes a frame. Bodies and the headers of applications are content, which a trace shows only on request.
func traceFrame(tap *packettrace.Tap, dir packettrace.Direction, f *wire.Frame) {
	tap.Add(dir, f.Size, func(d *packettrace.Description) {
		d.Name = f.Command
		isMessage := f.Command == "SEND" || f.Command == "MESSAGE"
		isOnlyProtocol := f.IsConnect() || (dir == packettrace.Out && !isMessage) // any other frame may have an application's headers

		for _, h := range f.Headers {
			switch {
			case h.Name == "passcode" || (f.IsConnect() && !slices.Contains(connectHeaders, h.Name)):
				d.Fields.Text(h.Name, "(hidden)")
			case isOnlyProtocol, slices.Contains(frameHeaders, h.Name), h.Name == "id" && !isMessage:
				d.Fields.Text(h.Name, h.Value)
			default:
				d.Content.Text(h.Name, h.Value)
			}
		}

		switch {
		case f.Command == "ERROR":
			d.Fields.Bytes("detail", f.Body)
		case isMessage && len(f.Body) > 0:
			d.Content.Bytes("payload", f.Body)
		}
	})
}
