package shovels

import (
	"context"
	"flag"
	"fmt"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	mqtt "github.com/eclipse/paho.mqtt.golang"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/harness/link"
	"github.com/trivium-mq/trivium/integration/support/ports"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

var kafkaPrefix = flag.String("kafka", "", "directory with the jars of Apache Kafka; see `make test-bridges`")

// peer is a real broker at the other end of shovels.
type peer struct {
	process *harness.Process
	ready   func(t *testing.T) // waits until it serves clients; may be nil
	// ends holds for each kind of source and target a function that creates one with a name, behind a link.
	ends map[string]func(t *testing.T, name string, l *link.Link) remoteEnd
}

// remoteEnd is a source or a target at a peer. Its functions use connections of their own, past the link.
type remoteEnd struct {
	settings object
	publish  func(bodies ...string)           // only at a source
	collect  func() (arrived func() []string) // only at a target
	// permit grants or revokes what the shovel's account needs. The change may need a new connection.
	permit func(permitted bool)
	// deniesTopic says that a target refuses the topic NAME/denied, and reports that.
	deniesTopic bool
}

// inbox gathers the bodies of messages. It is safe for concurrent use.
type inbox struct {
	mu     sync.Mutex
	bodies []string
}

func (in *inbox) add(body []byte) {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.bodies = append(in.bodies, string(body))
}

func (in *inbox) all() []string {
	in.mu.Lock()
	defer in.mu.Unlock()
	return in.bodies[:len(in.bodies):len(in.bodies)]
}

// collectQueue consumes a queue until the test ends.
func collectQueue(t *testing.T, at harness.Addresses, queue string) (arrived func() []string) {
	deliveries, err := dial(t, at).Consume(queue, "", true, false, false, false, nil)
	harness.Must(t, err)

	in := new(inbox)
	go func() {
		for d := range deliveries {
			in.add(d.Body)
		}
	}()
	return in.all
}

// mosquitto is a peer that lets the user gateway publish only readings. Mosquitto 2.0.11 may crash after it has read
// its files again, so a revoked account is sent to a second one. That admits only the gateway, and permits it nothing.
type mosquitto struct {
	*harness.Broker
	revoked *harness.Broker
}

// mosquittoRules lets anonymous clients write and all read. Only a pattern applies to a session that was restored.
const mosquittoRules = `topic write #
pattern read #
user gateway
topic write +/reading
`

func startMosquittoPeer(t *testing.T, links []*link.Link) peer {
	harness.NeedProgram(t, "mosquitto", "mosquitto_passwd")
	dir := t.TempDir()
	rules, noRules, passwords := filepath.Join(dir, "rules"), filepath.Join(dir, "no-rules"), filepath.Join(dir, "passwords")
	harness.Must(t, os.WriteFile(rules, []byte(mosquittoRules), 0o600))
	harness.Must(t, os.WriteFile(noRules, []byte("topic read #\n"), 0o600))
	harness.Client(t, harness.Timeout, "mosquitto_passwd", "-c", "-b", passwords, "gateway", "secret")

	m := mosquitto{
		Broker:  harness.StartMosquitto(t, "persistence true", "acl_file "+rules),
		revoked: harness.StartMosquitto(t, "allow_anonymous false", "password_file "+passwords, "acl_file "+noRules),
	}
	for _, l := range links {
		l.ForwardTo(m.MQTT)
	}

	p := peer{process: &m.Process, ends: map[string]func(*testing.T, string, *link.Link) remoteEnd{}}
	for _, version := range []string{"5", "3.1.1"} {
		p.ends["MQTT "+version+" source"] = func(t *testing.T, name string, l *link.Link) remoteEnd {
			return m.source(t, name, version, l)
		}
		p.ends["MQTT "+version+" target"] = func(t *testing.T, name string, l *link.Link) remoteEnd {
			return m.target(t, name, version, l)
		}
	}
	return p
}

// permit returns remoteEnd.permit. It applies to all ends behind a link.
func (m mosquitto) permit(l *link.Link) func(bool) {
	return func(permitted bool) {
		if permitted {
			l.ForwardTo(m.MQTT)
		} else {
			l.ForwardTo(m.revoked.MQTT)
		}
	}
}

func (m mosquitto) source(t *testing.T, name, version string, l *link.Link) remoteEnd {
	return remoteEnd{
		settings: object{"src-uri": "mqtt://" + l.Address + "?version=" + version, "src-topic": name + "/#"},
		publish: func(bodies ...string) {
			c := m.DialMQTT(t, harness.Name("publisher"))
			defer c.Disconnect(0)
			for _, body := range bodies {
				harness.WaitToken(t, c.Publish(name+"/reading", 1, false, body))
			}
		},
		permit: m.permit(l),
	}
}

// target revokes the topics of an MQTT 5 account, and the login of an MQTT 3 account, which cannot learn of the former.
func (m mosquitto) target(t *testing.T, name, version string, l *link.Link) remoteEnd {
	in := new(inbox)
	session := func(o *mqtt.ClientOptions) {
		o.SetCleanSession(false).SetDefaultPublishHandler(func(_ mqtt.Client, m mqtt.Message) { in.add(m.Payload()) })
	}
	c := m.DialMQTT(t, name, session)
	harness.WaitToken(t, c.Subscribe(name+"/#", 1, nil))
	c.Disconnect(0)

	uri := "mqtt://" + l.Address + "?version=3.1.1"
	if version == "5" {
		uri = "mqtt://gateway:secret@" + l.Address
	}
	return remoteEnd{
		settings: object{"dest-uri": uri},
		collect: func() func() []string {
			m.DialMQTT(t, name, session)
			return in.all
		},
		permit:      m.permit(l),
		deniesTopic: version == "5",
	}
}

// rabbitMQ is a peer that has a user for each end.
type rabbitMQ struct{ *harness.RabbitMQNode }

func startRabbitMQPeer(t *testing.T, links []*link.Link) peer {
	if *rabbitMQPrefix == "" {
		t.Skip("needs RabbitMQ; run make test-bridges")
	}
	r := rabbitMQ{harness.StartRabbitMQCluster(t, harness.RabbitMQConfig{
		Prefix:     *rabbitMQPrefix,
		Nodes:      1,
		Management: true,
	}).Nodes[0]}

	for _, l := range links {
		l.ForwardTo(r.AMQP)
	}

	return peer{
		process: &r.Process,
		ready:   func(t *testing.T) { awaitRabbitMQ(t, r.Addresses) },
		ends: map[string]func(*testing.T, string, *link.Link) remoteEnd{
			"queue source": func(t *testing.T, name string, l *link.Link) remoteEnd {
				return r.source(t, name, l, "quorum", object{"src-queue": name})
			},
			"stream source": func(t *testing.T, name string, l *link.Link) remoteEnd {
				return r.source(t, name, l, "stream", object{
					"src-queue":         name,
					"src-consumer-args": object{"x-stream-offset": "first"},
				})
			},
			"exchange source": func(t *testing.T, name string, l *link.Link) remoteEnd {
				return r.source(t, name, l, "classic", object{"src-exchange": "amq.topic", "src-exchange-key": name + ".#"})
			},
			"exchange target": r.target,
		},
	}
}

// newEnd creates a user, and a queue that gets the routing keys below its name.
func (r rabbitMQ) newEnd(t *testing.T, name, queueType string, settings object) remoteEnd {
	c, a := dial(t, r.Addresses), guest(t, r.Addresses)
	_, err := c.QueueDeclare(name, true, false, false, false, amqp.Table{"x-queue-type": queueType})
	harness.Must(t, err)
	harness.Must(t, c.QueueBind(name, name+".#", "amq.topic", false, nil))
	a.Must(t, http.MethodPut, "users/"+name, object{"password": name, "tags": ""})

	permit := func(permitted bool) { a.grant(name, map[bool]string{true: ".*", false: "^$"}[permitted]) }
	return remoteEnd{settings: settings, permit: permit}
}

func (r rabbitMQ) source(t *testing.T, name string, l *link.Link, queueType string, settings object) remoteEnd {
	settings["src-uri"] = fmt.Sprintf("amqp://%s:%[1]s@%s", name, l.Address)
	e := r.newEnd(t, name, queueType, settings)
	e.publish = func(bodies ...string) { dial(t, r.Addresses).publish("amq.topic", name+".reading", bodies...) }
	return e
}

func (r rabbitMQ) target(t *testing.T, name string, l *link.Link) remoteEnd {
	e := r.newEnd(t, name, "classic", object{
		"dest-uri":      fmt.Sprintf("amqp://%s:%[1]s@%s", name, l.Address),
		"dest-exchange": "amq.topic",
	})

	guest(t, r.Addresses).Must(t, http.MethodPut, "topic-permissions/%2F/"+name,
		object{"exchange": "amq.topic", "write": "reading$", "read": ""})
	e.collect = func() func() []string { return collectQueue(t, r.Addresses, name) }
	e.deniesTopic = true
	return e
}

// kafka is a peer with a listener for each link, which it advertises. The shovels log in there as one user.
type kafka struct{ *harness.KafkaNode }

func startKafkaPeer(t *testing.T, links []*link.Link) peer {
	if *kafkaPrefix == "" {
		t.Skip("needs Apache Kafka; run make test-bridges")
	}

	const login = `org.apache.kafka.common.security.plain.PlainLoginModule required user_shovel="secret";`
	properties := []string{
		"authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
		"super.users=User:ANONYMOUS",
		"sasl.enabled.mechanisms=PLAIN",
	}

	protocols := "listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT"
	var listeners, advertised []string
	for i, l := range links {
		address := ports.Address(t)
		l.ForwardTo(address)
		listeners = append(listeners, fmt.Sprintf("LINK%d://%s", i, address))
		advertised = append(advertised, fmt.Sprintf("LINK%d://%s", i, l.Address))
		protocols += fmt.Sprintf(",LINK%d:SASL_PLAINTEXT", i)
		properties = append(properties, fmt.Sprintf("listener.name.link%d.plain.sasl.jaas.config=%s", i, login))
	}

	k := kafka{harness.StartKafkaCluster(t, harness.KafkaConfig{
		Prefix:     *kafkaPrefix,
		Nodes:      1,
		JVM:        harness.SmallJVM,
		Properties: append(properties, protocols),
		Listener:   func(int) (string, []string) { return strings.Join(listeners, ","), nil },
		Advertised: advertised,
	}).Nodes[0]}
	return peer{
		process: &k.Process,
		ends:    map[string]func(*testing.T, string, *link.Link) remoteEnd{"source": k.source, "target": k.target},
	}
}

func (k kafka) dial(t *testing.T, options ...kgo.Opt) *kgo.Client {
	options = append(options, kgo.SeedBrokers(k.Kafka), kgo.ProducerBatchMaxBytes(1<<20), kgo.UnknownTopicRetries(-1))
	c, err := kgo.NewClient(options...)
	harness.Must(t, err)
	t.Cleanup(c.Close)
	return c
}

// newEnd creates a topic.
func (k kafka) newEnd(t *testing.T, name, side string, l *link.Link) remoteEnd {
	admin := kadm.NewClient(k.dial(t))
	_, err := admin.CreateTopic(t.Context(), 1, 1, nil, name)
	harness.Must(t, err)

	acl := kadm.NewACLs().Topics(name).ResourcePatternType(kadm.ACLPatternLiteral).
		Allow("User:shovel").AllowHosts("*").Operations(kadm.OpAll)
	return remoteEnd{
		settings: object{side + "-uri": "kafka://shovel:secret@" + l.Address, side + "-topic": name},
		permit: func(permitted bool) {
			if permitted {
				_, err = admin.CreateACLs(t.Context(), acl)
			} else {
				_, err = admin.DeleteACLs(t.Context(), acl)
			}
			harness.Must(t, err)

			wait.For(t, "the broker to learn of the ACL", func() bool {
				found, err := admin.DescribeACLs(t.Context(), acl)
				return err == nil && (len(found[0].Described) > 0) == permitted
			})
		},
	}
}

func (k kafka) source(t *testing.T, name string, l *link.Link) remoteEnd {
	e := k.newEnd(t, name, "src", l)
	e.publish = func(bodies ...string) {
		var records []*kgo.Record
		for _, body := range bodies {
			records = append(records, &kgo.Record{Topic: name, Value: []byte(body)})
		}
		ctx, cancel := context.WithTimeout(t.Context(), harness.Timeout)
		defer cancel()
		harness.Must(t, k.dial(t).ProduceSync(ctx, records...).FirstErr())
	}
	return e
}

func (k kafka) target(t *testing.T, name string, l *link.Link) remoteEnd {
	e := k.newEnd(t, name, "dest", l)
	e.collect = func() func() []string {
		in, c := new(inbox), k.dial(t, kgo.ConsumeTopics(name))
		go func() {
			for t.Context().Err() == nil {
				c.PollFetches(t.Context()).EachRecord(func(r *kgo.Record) { in.add(r.Value) })
			}
		}()
		return in.all
	}
	return e
}

// with returns the keys of both objects.
func with(a, b object) object {
	both := maps.Clone(a)
	maps.Copy(both, b)
	return both
}
