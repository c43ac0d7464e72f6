package pressure

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/eclipse/paho.golang/paho"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

// answerTimeout is how long a publisher may wait for an answer or a disconnect on a full disk.
const answerTimeout = 25 * time.Second

// untilRefused publishes until a publish fails, and reports an error if one gets no answer. It
// signals running after the first success.
func untilRefused(t *testing.T, name string, running *sync.WaitGroup, publish func(context.Context) error) {
	succeeded := sync.OnceFunc(running.Done)
	defer succeeded()
	for t.Context().Err() == nil {
		ctx, cancel := context.WithTimeout(t.Context(), answerTimeout)
		err := publish(ctx)
		late := errors.Is(ctx.Err(), context.DeadlineExceeded)
		cancel()
		if late {
			t.Errorf("%s: no answer and no disconnect within %v", name, answerTimeout)
		}

		if err != nil {
			return
		}
		succeeded()
	}
}

// When all disks fill at once, Kafka publishes that were accepted before the alarm are answered, on whichever node they
// arrived. MQTT publishes get an answer or a disconnect once there is space.
func TestDisksFillAtOnce(t *testing.T) {
	c := harness.StartCluster(t, harness.ClusterConfig{
		Nodes:      3,
		DataGroups: 1,
		Guest:      true,
		Args:       []string{"--disk-low", "48MiB"},
	})

	for _, n := range c.Nodes {
		harness.Must(t, c.WaitHealthy(3*harness.Timeout))
		onSmallVolume(t, n, "200m")
	}

	harness.Must(t, c.WaitHealthy(3*harness.Timeout))
	harness.Declare(t, newProducer(t, c.Nodes[0].Addresses).ch, "log")
	var running, refused, resumed sync.WaitGroup
	var freed atomic.Bool
	for _, n := range c.Nodes {
		for _, m := range []paho.Publish{{QoS: 1}, {QoS: 2}, {QoS: 1, Retain: true}} {
			v5 := dialV5(t, n.Addresses)
			running.Add(1)
			resumed.Go(func() {
				succeeded := sync.OnceFunc(running.Done)
				defer succeeded()
				ctx, cancel := context.WithCancel(t.Context())
				go func() { // the client keeps waiting after a disconnect
					<-v5.Done()
					cancel()
				}()

				for !freed.Load() && ctx.Err() == nil {
					resp, err := v5.Publish(ctx, &paho.Publish{Topic: "log", QoS: m.QoS, Retain: m.Retain, Payload: []byte("m")})
					if errors.Is(err, context.DeadlineExceeded) || (resp != nil && resp.ReasonCode >= 0x80) {
						t.Errorf("MQTT on node %d, QoS %d: got %+v, %v; want success or a disconnect", n.ID, m.QoS, resp, err)
						return
					}
					succeeded()
				}
			})
		}

		kafka := n.DialKafka(t, kgo.DefaultProduceTopic("log"), kgo.RecordRetries(0),
			kgo.DisableIdempotentWrite(), kgo.ProduceRequestTimeout(2*answerTimeout))

		running.Add(1)
		refused.Go(func() {
			untilRefused(t, fmt.Sprint("Kafka on node ", n.ID), &running, func(ctx context.Context) error {
				return kafka.ProduceSync(ctx, kgo.StringRecord("m")).FirstErr()
			})
		})
	}

	running.Wait()
	var fillers []func()
	for _, n := range c.Nodes {
		fillers = append(fillers, fill(t, n.Dir, 1<<20))
	}
	refused.Wait()

	for _, empty := range fillers {
		empty()
	}
	freed.Store(true)
	resumed.Wait()
}
