package mqtt

import (
	"bytes"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
)

// BenchmarkDelivery sends 100-byte messages from one publisher to one clean-session
// subscriber, with up to 1,000 undelivered. Set TRIVIUM_BIN to compare builds.
func BenchmarkDelivery(b *testing.B) {
	for _, c := range []struct {
		name, filter string
		qos          byte
	}{{"qos0", "bench/t", 0}, {"qos1", "bench/t", 1}, {"share", "$share/g/bench/t", 1}} {
		b.Run(c.name, func(b *testing.B) {
			const batch, window = 100, 10
			subscriber, publisher := open(b, shared, clean(wire.V5)), open(b, shared, clean(wire.V5))

			subscriber.Subscribe(wire.Filter{Name: c.filter, QoS: c.qos})
			var batches [2 * window][]byte // packet IDs are reused only after their PUBACK
			for i := range len(batches) * batch {
				batches[i/batch] = append(batches[i/batch],
					packet(wire.V5, c.qos, uint16(i+1), "bench/t", strings.Repeat("x", 100))...)
			}

			rounds := (b.N + batch - 1) / batch
			acks := new(bytes.Buffer)
			b.ResetTimer()
			for i := range rounds + window {
				if i >= window {
					for range batch {
						if m := subscriber.Message(); c.qos > 0 {
							acks.Write(wire.AppendAck(acks.AvailableBuffer(), wire.Puback, wire.V5, m.ID, wire.Success))
							publisher.Want(wire.Puback)
						}
					}
					subscriber.Send(acks.Bytes())
					acks.Reset()
				}
				if i < rounds {
					publisher.Send(batches[i%len(batches)])
				}
			}

			b.ReportMetric(float64(rounds*batch)/b.Elapsed().Seconds(), "msg/s")
			subscriber.Disconnect()
		})
	}
}
