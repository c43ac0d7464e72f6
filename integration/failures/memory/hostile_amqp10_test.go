package memory

import (
	"io"
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/protocols/amqp10/wire"
)

// amqp10Attacks returns an attack for each thing that an AMQP 1.0 client can make the broker hold.
func amqp10Attacks() (list []attack) {
	large := strings.Repeat("n", largeArgument)
	frame := func(b []byte, channel uint32, kind wire.Kind, fields ...any) []byte {
		return wire.AppendFrame(b, wire.FrameAMQP, uint16(channel), wire.Composite(kind, fields...))
	}
	attach := func(b []byte, name string, handle uint32, receives bool, address any, dynamic bool) []byte {
		own := []any{address, nil, nil, nil, dynamic}
		source, target := wire.Composite(wire.KindSource), wire.Composite(wire.KindTarget, own...)
		if receives {
			source, target = wire.Composite(wire.KindSource, own...), wire.Composite(wire.KindTarget)
		}
		return frame(b, 0, wire.KindAttach, name, handle, receives, nil, nil, source, target, nil, nil, uint32(0))
	}

	transfer := func(b []byte, handle, id uint32, more bool, payload []byte) []byte {
		b, start := wire.BeginFrame(b, wire.FrameAMQP, 0)
		t := wire.Transfer{Handle: handle, DeliveryID: wire.Optional{Value: id, Set: true}, More: more}
		return wire.EndFrame(append(t.Append(b), payload...), start)
	}

	credit := func(b []byte, handle uint32) []byte {
		return frame(b, 0, wire.KindFlow, uint32(0), uint32(1<<30), uint32(0), uint32(1<<30), handle, uint32(0), uint32(1<<30))
	}
	message := append(wire.AppendDataHeader(nil, largeArgument), large...)

	for name, step := range map[string]func(a *attacker, b []byte, i uint32) []byte{
		"sessions": func(_ *attacker, b []byte, i uint32) []byte {
			return frame(b, i+2, wire.KindBegin, nil, uint32(0), uint32(1), uint32(1))
		},
		"links with long names": func(_ *attacker, b []byte, i uint32) []byte { return attach(b, large, i, true, "q", false) },
		"refused links": func(_ *attacker, b []byte, i uint32) []byte {
			return attach(b, large, i, true, "/queues/none", false)
		},
		"dynamic queues": func(a *attacker, b []byte, i uint32) []byte {
			return attach(b, a.newName(), i, true, nil, true)
		},
		"declaring addresses": func(a *attacker, b []byte, i uint32) []byte {
			return attach(b, "link", i, false, a.newName(), false)
		},
		"incomplete messages": func(a *attacker, b []byte, i uint32) []byte {
			return transfer(attach(b, a.newName(), i, false, "q", false), i, i, true, message[:len(message)-1])
		},
		"messages that are not read": func(a *attacker, b []byte, i uint32) []byte {
			b = transfer(attach(b, a.newName(), 2*i, false, "q", false), 2*i, i, false, message)
			return credit(attach(b, a.newName(), 2*i+1, true, "q", false), 2*i+1)
		},
		"management responses without credit": func(_ *attacker, b []byte, i uint32) []byte {
			if i == 0 {
				b = attach(attach(b, "pair", 0, false, "/management", false), "pair", 1, true, "/management", false)
			}
			request := wire.Composite(wire.KindProperties, large, nil, "/queues/q", "GET", "$me")
			return transfer(b, 0, i, false, wire.Append(wire.AppendKind(request, wire.KindValue), nil))
		},
	} {
		list = append(list, attack{"AMQP 1.0 " + name, func(a *attacker) {
			login := wire.Composite(wire.KindSASLInit, wire.Symbol("PLAIN"), []byte("\x00noisy\x00pw"))
			b := append(wire.AppendFrame([]byte(wire.HeaderSASL), wire.FrameSASL, 0, login), wire.HeaderAMQP...)
			b = frame(b, 0, wire.KindOpen, "noisy", "vhost:noisy")
			b = frame(b, 0, wire.KindBegin, nil, uint32(0), uint32(0), uint32(1<<30))
			for i := range uint32(burst) {
				b = step(a, b, i)
			}
			a.exchange(a.at.AMQP, frame(b, 1, wire.KindBegin, nil, uint32(0), uint32(1), uint32(1)), awaitSecondSession)
		}})
	}

	slices.SortFunc(list, func(a, b attack) int { return strings.Compare(a.name, b.name) }) // for the seed
	return list
}

// awaitSecondSession reads until the broker has answered on channel 1 or has closed the connection.
func awaitSecondSession(r io.Reader) {
	frames := wire.NewFrameReader(r, nil, 1<<20)
	for _, last := range []wire.Kind{wire.KindSASLOutcome, wire.KindClose} {
		if _, err := frames.Header(); err != nil {
			return
		}
		for {
			fr, err := frames.Next()
			if err != nil || fr.Channel == 1 {
				return
			}
			if fr.Kind == last {
				break
			}
		}
	}
}
