package amqp

import (
	"bytes"
	"math"
	"regexp"
	"testing"
	"testing/synctest"

	"pgregory.net/rapid"

	"github.com/trivium-mq/trivium/kernel/rules/fieldtable"
	"github.com/trivium-mq/trivium/protocols/amqp/amqptest"
	"github.com/trivium-mq/trivium/protocols/amqp/wire"
)

// Any combination of properties is read with the bytes that were published. Only a consumer gets x-mqtt-retain renamed.
func TestPropertiesArriveByteForByte(t *testing.T) {
	names := rapid.SampledFrom([]string{
		"", "a", "priority", "content-type", "timestamp", "user-id", "mq.qos",
		"mq.user.a", "mq.amqp", "x-death", "x-first-death-queue",
		"x-kafka-key", "x-tombstone", "x-mqtt-retain", "x-correlation-id", "x-reply-to-topic", "x-original-deduplication-id",
	})
	values := rapid.SampledFrom([]any{
		nil, "", "text", "\xff", true, int8(-1), uint16(2), int64(3), 1.5, []byte{1}, wire.Array{"a"}, wire.Table{{Name: "b"}},
	})
	rapid.Check(t, func(rt *rapid.T) {
		p := wire.Properties{
			Flags:        rapid.Uint16().Draw(rt, "flags") &^ 3,
			DeliveryMode: rapid.Uint8().Draw(rt, "mode"),
			Priority:     rapid.Uint8().Draw(rt, "priority"),
			Timestamp:    rapid.SampledFrom([]uint64{0, 1_700_000_000, math.MaxUint64}).Draw(rt, "timestamp"),
			Expiration:   []byte(rapid.SampledFrom([]string{"0", "60000", "+5", "007"}).Draw(rt, "expiration")),
		}

		for _, text := range []*[]byte{
			&p.ContentType, &p.ContentEncoding, &p.CorrelationID, &p.ReplyTo,
			&p.MessageID, &p.Type, &p.UserID, &p.AppID, &p.ClusterID,
		} {
			*text = append([]byte{}, rapid.SliceOfN(rapid.Byte(), 0, math.MaxUint8).Draw(rt, "text property")...)
		}

		var headers wire.Table
		for range rapid.IntRange(0, 5).Draw(rt, "headers") {
			headers = append(headers, wire.Field{Name: names.Draw(rt, "name"), Value: values.Draw(rt, "value")})
		}
		p.Headers = fieldtable.Encode(headers)
		want := wire.AppendContent(nil, 1, &p, nil, DefaultFrameMax)

		var b builder
		if err := b.build(&wire.BasicPublish{Exchange: "amq.topic", RoutingKey: "k"}, &p, nil, string(p.UserID)); err != nil {
			rt.Fatalf("publish: %v", err)
		}
		var e encoder
		e.ReadForShovel(stored(t, &b.Record), "q")

		if got := wire.AppendContent(nil, 1, &e.Properties, nil, DefaultFrameMax); !bytes.Equal(got, want) {
			rt.Fatalf("delivered header frame\n%q, want\n%q", got, want)
		}
	})
}

func TestUpdateSecret(t *testing.T) {
	_, addr := startServer(t, Config{})
	r := rawOpen(t, addr, 0)
	r.Send(0, &wire.ConnectionUpdateSecret{NewSecret: "guest", Reason: "renewal"})
	amqptest.Want[wire.ConnectionUpdateSecretOk](r)
}

func TestServerProperties(t *testing.T) {
	_, addr := startServer(t, Config{Product: "RabbitMQ", Version: "v0.1.0-3-gabcdef"})
	r := rawDial(t, addr)
	r.Write([]byte(wire.ProtocolHeader))
	props := amqptest.Want[wire.ConnectionStart](r).ServerProperties
	product, _ := props.Get("product")
	version, _ := props.Get("version")

	if product != "RabbitMQ" || !regexp.MustCompile(`^\d+\.\d+\.\d+$`).MatchString(version.(string)) {
		t.Errorf("product = %v, version = %v; want RabbitMQ and dotted numbers", product, version)
	}
}

// amqplib sends frames of its channels after connection.close. If the server closed the
// socket at once, they would reset the connection before the client reads close-ok.
func TestInputIsDrainedAfterCloseOk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := piped(t, newServer(Config{}, newFakeNode())).Open(0)
		r.Send(0, &wire.ConnectionClose{ReplyCode: 200})
		amqptest.Want[wire.ConnectionCloseOk](r)
		synctest.Wait()
		r.Send(1, &wire.BasicAck{Multiple: true})
		r.WantClosed()
	})
}
