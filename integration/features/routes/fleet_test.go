package routes

import (
	"context"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"testing"

	mqtt "github.com/eclipse/paho.mqtt.golang"
	"github.com/twmb/franz-go/pkg/kgo"
	"golang.org/x/sync/errgroup"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// fleetDevice is an MQTT client with a user of its own. Its commands are "ID N", with N
// counting from 0.
type fleetDevice struct {
	id     string
	client mqtt.Client

	mu   sync.Mutex
	next int // the first command that it has not received
	err  error
}

func (d *fleetDevice) connect(at harness.Addresses) (err error) {
	d.client, _, err = at.OpenMQTT(d.id, func(o *mqtt.ClientOptions) {
		o.SetUsername(d.id).SetPassword(d.id).SetCleanSession(false).SetKeepAlive(0).SetDefaultPublishHandler(d.receive)
	})
	return err
}

func (d *fleetDevice) receive(_ mqtt.Client, m mqtt.Message) {
	d.mu.Lock()
	defer d.mu.Unlock()
	var id string
	var n int
	if _, err := fmt.Sscan(string(m.Payload()), &id, &n); err != nil ||
		id != d.id || m.Topic() != "dev/"+d.id+"/cmd" || n > d.next {
		d.err = fmt.Errorf("%s got %q on %s, want its own command %d or a duplicate", d.id, m.Payload(), m.Topic(), d.next)
	}
	d.next = max(d.next, n+1)
}

// subscribe also asks for the commands of others, which must be refused.
func (d *fleetDevice) subscribe(neighbor string) error {
	own := "dev/" + d.id + "/cmd"
	token := d.client.SubscribeMultiple(map[string]byte{
		own:                        1,
		"dev/" + neighbor + "/cmd": 1,
		"dev/+/cmd":                1,
		"#":                        1,
		"commands":                 1,
	}, nil)

	if err := awaitToken(token); err != nil {
		return err
	}
	for filter, code := range token.(*mqtt.SubscribeToken).Result() {
		if (code == 1) != (filter == own) {
			return fmt.Errorf("%s subscribed to %s with return code %#x, want access to %s only", d.id, filter, code, own)
		}
	}
	return nil
}

func (d *fleetDevice) report(n int) error {
	return awaitToken(d.client.Publish("dev/"+d.id+"/telemetry", 1, false, d.id+" "+strconv.Itoa(n)))
}

func awaitToken(token mqtt.Token) error {
	if !token.WaitTimeout(harness.Timeout) {
		return errors.New("no answer from the broker")
	}
	return token.Error()
}

// forEach calls do for many devices at once and returns the first error.
func forEach(devices []fleetDevice, do func(i int, d *fleetDevice) error) error {
	var g errgroup.Group
	g.SetLimit(50)
	for i := range devices {
		g.Go(func() error { return do(i, &devices[i]) })
	}
	return g.Wait()
}

func fleetDefinitions(devices []fleetDevice) object {
	var users, permissions, topicPermissions []object
	for i := range devices {
		id := devices[i].id
		sum := sha256.Sum256([]byte("salt" + id)) // RabbitMQ's hash is much cheaper than bcrypt
		hash := base64.StdEncoding.EncodeToString(append([]byte("salt"), sum[:]...))
		users = append(users, object{
			"name":              id,
			"tags":              "",
			"password_hash":     hash,
			"hashing_algorithm": "rabbit_password_hashing_sha256",
		})

		permissions = append(permissions, object{
			"user":      id,
			"vhost":     "/",
			"configure": "^$",
			"write":     `^amq\.topic$`,
			"read":      `^amq\.topic$`,
		})

		topicPermissions = append(topicPermissions, object{
			"user":     id,
			"vhost":    "/",
			"exchange": "amq.topic",
			"write":    `^dev\.{username}\.telemetry$`,
			"read":     `^dev\.{username}\.cmd$`,
		})
	}

	bind := func(to string) object {
		return object{
			"vhost":            "/",
			"source":           "amq.topic",
			"destination":      to,
			"destination_type": "queue",
			"routing_key":      "dev.*.telemetry",
		}
	}
	return object{
		"users":             users,
		"permissions":       permissions,
		"topic_permissions": topicPermissions,
		"topics": []object{
			{"vhost": "/", "name": "telemetry", "partitions": 8},
			{"vhost": "/", "name": "commands", "partitions": 8},
		},
		"queues":   []object{{"vhost": "/", "name": "alerts", "durable": true}},
		"bindings": []object{bind("telemetry"), bind("alerts")},
		"routes": []object{{
			"vhost":    "/",
			"name":     "commands",
			"topic":    "commands",
			"template": "dev/{key}/cmd",
			"user":     "guest",
		}},
	}
}

// 1,000 devices send telemetry to a Kafka topic and a queue, and get commands from a Kafka
// topic. A third of them are offline for all commands, and the broker is killed halfway.
func TestFleet(t *testing.T) {
	slow.Skip(t)
	t.Parallel()

	const size, commands, reports = 1000, 10, 2
	b := harness.Start(t)
	devices := make([]fleetDevice, size)
	for i := range devices {
		devices[i].id = "d" + strconv.Itoa(i)
	}
	guest(t, b.Addresses).Must(t, "POST", "definitions", fleetDefinitions(devices))
	offline := func(i int) bool { return i%3 == 0 }
	send := func(from, to int) {
		var records []*kgo.Record
		for n := from; n < to; n++ {
			for i := range devices {
				records = append(records, record("commands", devices[i].id, devices[i].id+" "+strconv.Itoa(n)))
			}
		}
		produce(t, b.DialKafka(t), records...)
	}

	reconnect := func(wanted bool) {
		harness.Must(t, forEach(devices, func(i int, d *fleetDevice) error {
			if offline(i) != wanted {
				return nil
			}
			if err := d.connect(b.Addresses); err != nil {
				return err
			}
			return d.report(1)
		}))
	}

	harness.Must(t, forEach(devices, func(i int, d *fleetDevice) error {
		if err := d.connect(b.Addresses); err != nil {
			return err
		}
		err := errors.Join(d.subscribe(devices[(i+1)%size].id), d.report(0))
		if offline(i) {
			d.client.Disconnect(1000)
		}
		return err
	}))

	send(0, commands/2)
	b.Kill()
	b.Run()
	reconnect(false)
	send(commands/2, commands)
	guest(t, b.Addresses).await("commands", "no lag", func(s routeStatus) bool { return s.Lag == 0 })
	reconnect(true)

	for i := range devices {
		d := &devices[i]
		wait.Equal(t, d.id+" has all its commands", commands, func() int {
			d.mu.Lock()
			defer d.mu.Unlock()
			harness.Must(t, d.err)
			return d.next
		})
	}

	ctx, cancel := context.WithTimeout(t.Context(), harness.Timeout)
	defer cancel()
	records, err := harness.Records(ctx, b.DialKafka(t, kgo.ConsumeTopics("telemetry")), size*reports)
	harness.Must(t, err)
	_, ch := b.DialAMQP(t)
	deliveries := consume(t, ch, "alerts")
	inKafka := map[string]bool{}
	inQueue := map[string]bool{}
	partitions := map[int32]bool{}
	for _, r := range records {
		inKafka[string(r.Value)], partitions[r.Partition] = true, true
		inQueue[string(harness.Receive(t, deliveries).Body)] = true
	}

	if len(inKafka) != size*reports || len(inQueue) != size*reports || len(partitions) != 8 {
		t.Errorf("got %d reports in %d partitions and %d in the queue, want %d each and 8 partitions",
			len(inKafka), len(partitions), len(inQueue), size*reports)
	}
}
