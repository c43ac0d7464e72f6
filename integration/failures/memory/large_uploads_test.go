package memory

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net"
	"path/filepath"
	"slices"
	"testing"
	"time"

	amqp10 "github.com/Azure/go-amqp"
	mqtt "github.com/eclipse/paho.mqtt.golang"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/seeds"
	"github.com/trivium-mq/trivium/integration/support/stomptest"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// upload publishes a body to the queue "files" of a tenant, and waits for the confirm.
type upload func(ctx context.Context, body []byte) error

// uploaders connect to a node, by protocol.
var uploaders = map[string]func(s *cappedSite, node int, tenant string) upload{
	"AMQP 0-9-1": amqpUploader,
	"AMQP 1.0":   amqp10Uploader,
	"STOMP":      stompUploader,
	"MQTT":       mqttUploader,
	"Kafka":      kafkaUploader,
	"HTTP":       httpUploader,
}

func amqpUploader(s *cappedSite, node int, tenant string) upload {
	ch := s.dial(node, tenant)
	return func(ctx context.Context, body []byte) error {
		confirm, err := ch.PublishWithDeferredConfirm("", "files", false, false, amqp.Publishing{Body: body})
		if err != nil {
			return err
		}
		if acked, err := confirm.WaitContext(ctx); !acked {
			return errors.Join(errors.New("got no ack"), err)
		}
		return nil
	}
}

func amqp10Uploader(s *cappedSite, node int, tenant string) upload {
	options := &amqp10.ConnOptions{
		SASLType:     amqp10.SASLTypePlain("guest", "guest"),
		HostName:     "vhost:" + tenant,
		WriteTimeout: time.Hour,
	}
	conn, err := amqp10.NewConn(s.t.Context(), s.socket(s.at(node).AMQP), options)
	harness.Must(s.t, err)
	session, err := conn.NewSession(s.t.Context(), nil)
	harness.Must(s.t, err)
	sender, err := session.NewSender(s.t.Context(), "/queues/files", nil)
	harness.Must(s.t, err)

	return func(ctx context.Context, body []byte) error {
		return harness.SendAccepted(ctx, sender, amqp10.NewMessage(body))
	}
}

func stompUploader(s *cappedSite, node int, tenant string) upload {
	c := stomptest.NewClient(s.socket(s.at(node).STOMP))
	_, err := c.Connect(s.t.Context(), "login", "guest", "passcode", "guest", "host", tenant)
	harness.Must(s.t, err)

	return func(ctx context.Context, body []byte) error {
		return c.Call(ctx, "SEND", string(body), "destination", "/amq/queue/files")
	}
}

func mqttUploader(s *cappedSite, node int, tenant string) upload {
	c := s.at(node).DialMQTT(s.t, harness.Name("camera"), func(o *mqtt.ClientOptions) {
		o.SetUsername(tenant + ":guest").SetPassword("guest").SetKeepAlive(10 * time.Minute)
	})
	return func(ctx context.Context, body []byte) error {
		token := c.Publish("files", 1, false, body)
		select {
		case <-token.Done():
			return token.Error()
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func kafkaUploader(s *cappedSite, node int, tenant string) upload {
	c := s.at(node).DialKafka(s.t,
		kgo.SASL(plain.Auth{User: tenant + ":guest", Pass: "guest"}.AsMechanism()),
		kgo.ProducerBatchMaxBytes(16*mib),
		kgo.ProducerBatchCompression(kgo.NoCompression()),
		kgo.RequestTimeoutOverhead(progressTimeout))
	return func(ctx context.Context, body []byte) error {
		return c.ProduceSync(ctx, &kgo.Record{Topic: "files", Value: body}).FirstErr()
	}
}

// httpUploader repeats a publish that an alarm has refused, as the response asks.
func httpUploader(s *cappedSite, node int, tenant string) upload {
	api := s.at(node).API().With("Content-Type", "image/jpeg").With("Idempotency-Key", harness.Name("picture"))
	api.Timeout = 0
	return func(ctx context.Context, body []byte) error {
		for ; ctx.Err() == nil; wakeup.Sleep(ctx, time.Second) {
			res, err := api.Send("POST", "publish/"+tenant+"?queue=files", string(body))
			if err != nil || res.Status == 200 {
				return err
			}
			if res.Status != 503 || res.Header.Get("Retry-After") == "" {
				return fmt.Errorf("got status %d: %s", res.Status, res.Body)
			}
		}
		return ctx.Err()
	}
}

// socket returns a connection that is closed when the test ends, before its load is awaited.
func (s *cappedSite) socket(address string) net.Conn {
	nc, err := net.Dial("tcp", address)
	harness.Must(s.t, err)
	context.AfterFunc(s.t.Context(), func() { _ = nc.Close() })
	return nc
}

// noise returns bytes that cannot be compressed.
func noise(size int) []byte {
	b := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{}).Read(b) // it never fails
	return b
}

// receiveAll returns a job that consumes count messages with the given body from the queue "files".
func receiveAll(ch *amqp.Channel, body []byte, count int) func(context.Context) error {
	return func(ctx context.Context) error {
		deliveries, err := ch.ConsumeWithContext(ctx, "files", "", false, false, false, false, nil)
		for ; count > 0 && err == nil; count-- {
			d := <-deliveries
			if !bytes.Equal(d.Body, body) {
				return fmt.Errorf("got a body of %d bytes, want the %d that were sent", len(d.Body), len(body))
			}
			err = d.Ack(false)
		}
		return err
	}
}

// uploadsOf connects one publisher and one consumer in each of many tenants, and then starts them all. The tenants take
// turns with the protocols. It returns the uploads and the deliveries.
func (s *cappedSite) uploadsOf(protocols []string, bodies [][]byte, before func()) (uploads, deliveries *load) {
	var consumers []*amqp.Channel
	var publishers []upload
	uploads, deliveries = newLoad(s.t), newLoad(s.t)
	for i := range bodies {
		tenant := fmt.Sprint("tenant", i)
		consumers = append(consumers, s.addTenant(i, tenant))
		publishers = append(publishers, uploaders[protocols[i%len(protocols)]](s, i+i/len(protocols), tenant))
	}

	before()
	for i, body := range bodies {
		name := fmt.Sprintf("tenant %d, %d bytes over %s", i, len(body), protocols[i%len(protocols)])
		deliveries.start(name, receiveAll(consumers[i], body, 1))
		uploads.start(name, func(ctx context.Context) error { return publishers[i](ctx, body) })
	}
	return uploads, deliveries
}

func TestCappedNodeTakesLargeUploadsOfManyTenants(t *testing.T) {
	all := slices.Sorted(maps.Keys(uploaders))
	mixes := map[string][]string{"all protocols": all}
	for _, protocol := range all {
		if isFullRun() {
			mixes[protocol] = []string{protocol}
		}
	}

	body := noise(15 * mib)
	onOneNodeAndThree(t, func(t *testing.T, nodes int) {
		for name, protocols := range mixes {
			t.Run(name, func(t *testing.T) {
				s := startCapped(t, nodes)
				s.runQuietTenant()

				uploads, deliveries := s.uploadsOf(protocols, slices.Repeat([][]byte{body}, 30), func() {})
				quiet := s.quiet.Load()

				uploads.await("confirmed uploads")
				deliveries.await("delivered uploads")
				s.finish(quiet)
			})
		}
	})
}

// raiseDiskAlarm fills the volumes of all nodes, and returns a function that frees them again.
func (s *cappedSite) raiseDiskAlarm(dirs []string) (end func()) {
	for _, dir := range dirs {
		harness.ResizeVolume(s.t, dir, "256m")
	}
	for _, n := range s.cluster.Nodes {
		wait.For(s.t, "a disk alarm", func() bool { return n.HasAlarm(s.t) })
	}

	return func() {
		for _, dir := range dirs {
			harness.ResizeVolume(s.t, dir, "2g")
		}
	}
}

// startCappedOnVolumes is startCapped with a volume for each node.
func startCappedOnVolumes(t *testing.T, nodes int) (s *cappedSite, volumes []string) {
	var dirs []string
	for range nodes {
		volume := t.TempDir()
		harness.MountVolume(t, volume, "2g")
		volumes = append(volumes, volume)
		dirs = append(dirs, filepath.Join(volume, "data"))
	}
	return startCapped(t, nodes, dirs...), volumes
}

// awaitFullBuffers waits until the buffers of the tenants hold more than least bytes, and have stopped growing.
func (s *cappedSite) awaitFullBuffers(least int64) {
	var last int64
	var since time.Time
	wait.For(s.t, "publishes that the alarm holds", func() bool {
		var held int64
		for _, tenant := range harness.Get[[]struct{ Kinds map[string]int64 }](s.t, s.at(0).API(), "memory") {
			held += tenant.Kinds["buffers"]
		}
		if held > last {
			last, since = held, time.Now()
		}
		return last > least && time.Since(since) > time.Second
	})
}

func TestCappedNodeTakesLargeUploadsThatAnAlarmHasHeld(t *testing.T) {
	onOneNodeAndThree(t, func(t *testing.T, nodes int) {
		random, largest := rand.New(rand.NewPCG(seeds.Draw(t), 0)), noise(15*mib)
		var bodies [][]byte
		for range 30 {
			bodies = append(bodies, largest[:1+random.IntN(len(largest))])
		}
		s, volumes := startCappedOnVolumes(t, nodes)

		var endAlarm func()
		uploads, deliveries := s.uploadsOf(slices.Sorted(maps.Keys(uploaders)), bodies, func() {
			endAlarm = s.raiseDiskAlarm(volumes)
		})
		s.awaitFullBuffers(16 * mib)
		endAlarm()

		uploads.await("confirmed uploads")
		deliveries.await("delivered uploads")
		s.awaitNoAlarm()
	})
}

func TestCappedNodeTakesSmallPublishesThatAnAlarmHasHeld(t *testing.T) {
	const tenants, connections, messages = 8, 10, 250
	body := noise(16 << 10)
	onOneNodeAndThree(t, func(t *testing.T, nodes int) {
		s, volumes := startCappedOnVolumes(t, nodes)
		publishes := newLoad(t)
		var channels []*amqp.Channel
		for i := range tenants {
			s.addTenant(0, fmt.Sprint("tenant", i))
			for range connections {
				channels = append(channels, s.dial(0, fmt.Sprint("tenant", i)))
			}
		}

		endAlarm := s.raiseDiskAlarm(volumes)
		for _, ch := range channels {
			confirms := ch.NotifyPublish(make(chan amqp.Confirmation, messages))
			publishes.start("publisher", func(context.Context) (err error) {
				for i := 0; i < messages && err == nil; i++ {
					err = ch.Publish("", "files", false, false, amqp.Publishing{Body: body})
				}
				for i := 0; i < messages && err == nil; i++ {
					if !(<-confirms).Ack {
						err = fmt.Errorf("message %d got no ack", i)
					}
				}
				return err
			})
		}
		s.awaitFullBuffers(8 * mib)
		endAlarm()

		publishes.await("publishers with all confirms")
		s.awaitNoAlarm()
	})
}

func TestCappedLeaderReadsLittleForANodeThatIsDown(t *testing.T) {
	if !isFullRun() {
		t.Skip("set TEST_NEMESES, or run make test-cluster")
	}
	const messages = 20
	s, body := startCapped(t, 3), noise(15*mib)
	harness.Must(t, s.cluster.Nodes[0].Lead())
	consumer, send := s.addTenant(0, "cameras"), amqpUploader(s, 0, "cameras")
	down := s.cluster.Nodes[2]

	down.Kill()
	for range messages {
		harness.Must(t, send(t.Context(), body))
	}
	harness.Must(t, down.Run())
	down.CapMemory(t, memoryCap)

	harness.Must(t, receiveAll(consumer, body, messages)(t.Context()))
	harness.Must(t, s.cluster.SameChecksums(progressTimeout))
	s.awaitNoAlarm()
}
