package fuzz

import (
	"bytes"
	"encoding/binary"
	"reflect"
	"slices"
	"testing"

	"github.com/trivium-mq/trivium/protocols/amqp/wire"
)

// amqpInput converts frames to an input, in which a frame is its type, its channel in one byte, and its payload.
func amqpInput(frames []byte) []byte {
	var parts [][]byte
	for len(frames) > 0 {
		end := 7 + int(binary.BigEndian.Uint32(frames[3:]))
		parts = append(parts, slices.Concat([]byte{frames[0], frames[2]}, frames[7:end]))
		frames = frames[end+1:]
	}
	return bytes.Join(parts, separator)
}

// amqpMethods returns the frames of methods on channel 1. A publish is followed by a message.
func amqpMethods(methods ...wire.Method) (frames []byte) {
	for _, m := range methods {
		frames = wire.AppendMethod(frames, 1, m)
		if m.ID().HasContent() {
			frames = wire.AppendContent(frames, 1, &wire.Properties{}, []byte("body"), 4096)
		}
	}
	return frames
}

func FuzzAMQPHandlers(f *testing.F) {
	publish := &wire.BasicPublish{RoutingKey: "q", Mandatory: true}
	for _, m := range []wire.Method{
		&wire.ChannelFlow{}, &wire.ChannelClose{}, &wire.ExchangeDelete{}, &wire.ExchangeBind{}, &wire.ExchangeUnbind{},
		&wire.QueueBind{}, &wire.QueueUnbind{}, &wire.QueuePurge{}, &wire.QueueDelete{}, &wire.BasicQos{},
		&wire.BasicConsume{}, &wire.BasicCancel{}, &wire.BasicPublish{}, &wire.BasicRecover{}, &wire.ConfirmSelect{},
	} {
		fill(reflect.ValueOf(m).Elem())
		f.Add(amqpInput(amqpMethods(&wire.ExchangeDeclare{Exchange: "q", Type: "topic"}, m, publish)))
	}

	for _, settle := range []wire.Method{
		&wire.BasicAck{DeliveryTag: 1}, &wire.BasicNack{DeliveryTag: 1, Requeue: true}, &wire.BasicReject{DeliveryTag: 1},
	} {
		get := &wire.BasicGet{Queue: "q"}
		f.Add(amqpInput(amqpMethods(publish, get, settle)))
		f.Add(amqpInput(amqpMethods(&wire.TxSelect{}, publish, &wire.TxCommit{}, get, settle, &wire.TxRollback{})))
	}

	for name, value := range map[string]any{
		"x-message-ttl":            int32(1),
		"x-max-length":             int32(1),
		"x-max-priority":           int32(5),
		"x-queue-type":             "stream",
		"x-dead-letter-exchange":   "amq.topic",
		"x-stream-offset":          "first",
		"x-single-active-consumer": true,
	} {
		arguments := wire.Table{{Name: name, Value: value}}
		f.Add(amqpInput(amqpMethods(
			&wire.QueueDeclare{Queue: name, Durable: true, Arguments: arguments},
			&wire.BasicQos{PrefetchCount: 1},
			&wire.BasicConsume{Queue: name, Arguments: arguments},
			&wire.BasicPublish{RoutingKey: name},
		)))
	}

	b := startBroker(f)
	login := []byte(wire.ProtocolHeader)
	login = wire.AppendMethod(login, 0, &wire.ConnectionStartOk{Mechanism: "PLAIN", Response: "\x00guest\x00guest"})
	login = wire.AppendMethod(login, 0, &wire.ConnectionTuneOk{ChannelMax: 255, FrameMax: 128 << 10})
	login = wire.AppendMethod(login, 0, &wire.ConnectionOpen{VirtualHost: "/"})
	login = append(login, amqpMethods(&wire.ChannelOpen{}, &wire.QueueDeclare{Queue: "q", Durable: true})...)

	f.Fuzz(func(t *testing.T, input []byte) {
		const frameEnd = 0xce
		stream := bytes.Clone(login)
		for frame := range bytes.SplitSeq(input, separator) {
			if len(frame) >= 2 {
				stream = slices.Concat(stream, []byte{frame[0], 0, frame[1]}, sized(frame[2:], 0), []byte{frameEnd})
			}
		}
		exchange(t, b.AMQP, stream)
	})
}
