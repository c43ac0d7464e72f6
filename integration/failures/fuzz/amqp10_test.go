package fuzz

import (
	"bytes"
	"slices"
	"testing"

	"github.com/trivium-mq/trivium/protocols/amqp10/wire"
)

// performative returns the body of a frame.
func performative(kind wire.Kind, fields ...any) []byte {
	const headerSize = 8
	return wire.AppendFrame(nil, wire.FrameAMQP, 0, wire.Composite(kind, fields...))[headerSize:]
}

// attachPair returns the frames that attach the sender 0 and the receiver 1 to an address, and give the receiver credit.
func attachPair(address any, dynamic bool) [][]byte {
	terminus := []any{address, nil, nil, nil, dynamic}
	return [][]byte{
		performative(wire.KindAttach, "link", uint32(0), false, nil, nil,
			wire.Composite(wire.KindSource), wire.Composite(wire.KindTarget, terminus...), nil, nil, uint32(0)),
		performative(wire.KindAttach, "link", uint32(1), true, nil, nil,
			wire.Composite(wire.KindSource, terminus...), wire.Composite(wire.KindTarget)),
		performative(wire.KindFlow, uint32(0), uint32(100), uint32(0), uint32(100), uint32(1), uint32(0), uint32(5), nil, false),
	}
}

func FuzzAMQP10Handlers(f *testing.F) {
	transfer := performative(wire.KindTransfer, uint32(0), uint32(0), []byte("tag"), uint32(0), false, false)
	message := wire.Append(slices.Clone(transfer), wire.Composite(wire.KindHeader, true, uint8(4), uint32(1000)))
	message = wire.Append(message, wire.Composite(wire.KindProperties, "id", nil, "/queues/q", "GET", "$me"))
	message = wire.Append(wire.AppendKind(message, wire.KindValue), "body")

	for _, address := range []any{"q", "/queues/q", "/exchanges/amq.topic/q", "/topic/a.*", "/management", nil} {
		for _, outcome := range []wire.Kind{wire.KindAccepted, wire.KindRejected, wire.KindReleased, wire.KindModified} {
			f.Add(bytes.Join(append(attachPair(address, address == nil && outcome == wire.KindAccepted),
				message,
				performative(wire.KindDisposition, true, uint32(0), uint32(0), true, wire.Composite(outcome)),
				performative(wire.KindDetach, uint32(1), true),
				performative(wire.KindEnd),
			), separator))
		}
	}

	b := startBroker(f)
	plain := wire.Composite(wire.KindSASLInit, wire.Symbol("PLAIN"), []byte("\x00guest\x00guest"))
	login := append(wire.AppendFrame([]byte(wire.HeaderSASL), wire.FrameSASL, 0, plain), wire.HeaderAMQP...)
	login = wire.AppendFrame(login, wire.FrameAMQP, 0, wire.Composite(wire.KindOpen, "fuzz"))
	login = wire.AppendFrame(login, wire.FrameAMQP, 0, wire.Composite(wire.KindBegin, nil, uint32(0), uint32(100), uint32(100)))

	f.Fuzz(func(t *testing.T, input []byte) {
		stream := bytes.Clone(login)
		for body := range bytes.SplitSeq(input, separator) {
			// The header has the offset of the body in words, the type and the channel. The size includes itself.
			stream = append(stream, sized(append([]byte{2, 0, 0, 0}, body...), 4)...)
		}
		exchange(t, b.AMQP, stream)
	})
}
