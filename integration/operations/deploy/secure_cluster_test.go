package deploy

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	mqtt "github.com/eclipse/paho.mqtt.golang"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

// operatorShell begins each command of the operator, whose home directory is its argument. Its ssh and scp reach the
// machines of sandbox/host.sh.
const operatorShell = `
host=$PWD/sandbox/host.sh
export HOME=%q PATH=$PATH:/share/src
cd
ssh() { [ $1 != -t ] || shift; $host run ${1//[^0-9]/} "${@:2}"; }
scp() { local to=${!#}; cp "${@:1:$#-1}" /hosts/mq${to//[^0-9]/}/root; }
`

// guideBlock matches a block of commands, and the block with their output if there is one.
var guideBlock = regexp.MustCompile("(?s)```sh\n(.*?)\n```\n(?:\n```text\n(.*?)\n```)?")

func TestSystemdClusterFollowsItsGuide(t *testing.T) {
	needSandbox(t)
	setUp, rest, _ := strings.Cut(read(t, "../../../docs/guides/secure-cluster.md"), "## 4. Stop a node")
	stopAndRenew, replace, found := strings.Cut(rest, "## Replace a machine")
	if !found {
		t.Fatal("sections of the guide: got other headings than this test knows")
	}

	cleanUp(t, onEachHost("run $n journalctl --unit trivium --lines 40"), onEachHost("delete $n"))
	sh(t, "%s", onEachHost("create $n"))
	home := t.TempDir()
	shell := fmt.Sprintf(operatorShell, home)
	sh(t, "cp /share/dist/*.deb %s", home)
	awaitHealthy := func() { await(t, "%s trivium status | tee /dev/stderr | grep -x 'No problems.'", shell) }

	followGuide(t, shell, setUp)
	sh(t, "%s trivium queue create %s --type quorum", shell, keptQueue)
	sh(t, "%s", onEachHost("run $n 'trivium health && trivium status && test ! -e /etc/trivium/ca-key.pem'"))
	clients := newTLSClients(t, home+"/prod")
	clients.publish("mq1.example.com")

	followGuide(t, shell, stopAndRenew)
	await(t, "openssl s_client -connect mq2.example.com:5671 </dev/null | openssl x509 | cmp - %s/prod/node2/2.pem", home)
	clients.publish("mq2.example.com")

	sh(t, "%s; %s", onEachHost("kill $n"), onEachHost("boot $n"))
	awaitHealthy()

	sh(t, "sandbox/host.sh delete 1")
	clients.publish("mq3.example.com")
	sh(t, "sandbox/host.sh create 1")
	followGuide(t, shell, replace)
	awaitHealthy()

	sh(t, "sandbox/host.sh run 2 systemctl stop trivium") // the new node is now needed for a majority
	clients.checkAll("mq1.example.com")
}

func onEachHost(step string) string { return "for n in 1 2 3; do sandbox/host.sh " + step + "; done" }

// followGuide runs the blocks of a part of the guide. It repeats `trivium status`, as the guide says.
func followGuide(t *testing.T, shell, part string) {
	t.Helper()
	for _, block := range guideBlock.FindAllStringSubmatch(part, -1) {
		commands, want := block[1], block[2]
		if commands == "trivium status" {
			await(t, "%s%s | tee /dev/stderr | grep -x %q", shell, commands, want)
		} else {
			wantOutput(t, want, "%s%s", shell, commands)
		}
	}
}

// keptQueue is the queue, MQTT topic and Kafka topic of tlsClients.
const keptQueue = "kept"

// tlsClients publishes and reads with all three protocols, and remembers what was confirmed.
type tlsClients struct {
	t         *testing.T
	trust     *tls.Config
	password  string
	confirmed []string
}

// newTLSClients takes the CA and the password from the directory of `trivium config init`. It leaves an MQTT session
// that collects all messages.
func newTLSClients(t *testing.T, dir string) *tlsClients {
	c := &tlsClients{
		t:        t,
		trust:    &tls.Config{RootCAs: x509.NewCertPool()},
		password: strings.TrimSpace(read(t, dir+"/admin-password")),
	}
	c.trust.RootCAs.AppendCertsFromPEM([]byte(read(t, dir+"/ca.pem")))

	reader := c.dialMQTT("mq1.example.com", "reader", nil)
	harness.WaitToken(t, reader.Subscribe(keptQueue, 1, nil))
	reader.Disconnect(uint(harness.Timeout.Milliseconds()))
	return c
}

func (c *tlsClients) dialAMQP(host string) (*amqp.Connection, *amqp.Channel) {
	conn, err := amqp.DialTLS(fmt.Sprintf("amqps://admin:%s@%s/", c.password, host), c.trust.Clone())
	harness.Must(c.t, err)
	ch, err := conn.Channel()
	harness.Must(c.t, err)
	harness.Must(c.t, ch.Confirm(false))
	return conn, ch
}

func (c *tlsClients) dialMQTT(host, id string, receive mqtt.MessageHandler) mqtt.Client {
	options := mqtt.NewClientOptions().AddBroker("tls://" + host + ":8883").SetTLSConfig(c.trust)
	options.SetUsername("admin").SetPassword(c.password)
	options.SetClientID(id).SetCleanSession(false).SetDefaultPublishHandler(receive)

	client := mqtt.NewClient(options)
	harness.WaitToken(c.t, client.Connect())
	return client
}

func (c *tlsClients) dialKafka(host string, options ...kgo.Opt) *kgo.Client {
	login := plain.Auth{User: "admin", Pass: c.password}.AsMechanism()
	client, err := kgo.NewClient(append(options, kgo.SeedBrokers(host+":9093"), kgo.DialTLSConfig(c.trust), kgo.SASL(login))...)
	harness.Must(c.t, err)
	return client
}

// publish sends some messages with each protocol, and waits for each confirm.
func (c *tlsClients) publish(host string) {
	ctx, cancel := context.WithTimeout(c.t.Context(), patience)
	defer cancel()
	conn, ch := c.dialAMQP(host)
	defer conn.Close()
	device := c.dialMQTT(host, "writer", nil)
	defer device.Disconnect(0)
	producer := c.dialKafka(host)
	defer producer.Close()

	next := func() []byte {
		body := fmt.Sprint(len(c.confirmed))
		c.confirmed = append(c.confirmed, body)
		return []byte(body)
	}
	for range 20 {
		harness.PublishConfirmed(c.t, ch, "", keptQueue, amqp.Publishing{Body: next(), DeliveryMode: amqp.Persistent})
		harness.WaitToken(c.t, device.Publish(keptQueue, 1, false, next()))
		harness.Must(c.t, producer.ProduceSync(ctx, &kgo.Record{Topic: keptQueue, Value: next()}).FirstErr())
	}
}

// checkAll checks that each protocol reads all confirmed messages, in order.
func (c *tlsClients) checkAll(host string) {
	ctx, cancel := context.WithTimeout(c.t.Context(), patience)
	defer cancel()
	consumer := c.dialKafka(host, kgo.ConsumeTopics(keptQueue))
	defer consumer.Close()
	records, err := harness.Records(ctx, consumer, len(c.confirmed))
	harness.Must(c.t, err)

	conn, ch := c.dialAMQP(host)
	defer conn.Close()
	deliveries, err := ch.Consume(keptQueue, "", true, false, false, false, nil)
	harness.Must(c.t, err)

	messages := make(chan mqtt.Message, len(c.confirmed))
	reader := c.dialMQTT(host, "reader", func(_ mqtt.Client, m mqtt.Message) { messages <- m })
	defer reader.Disconnect(0)

	got := map[string][]string{}
	for i := range c.confirmed {
		got["Kafka"] = append(got["Kafka"], string(records[i].Value))
		got["AMQP"] = append(got["AMQP"], string(harness.Receive(c.t, deliveries).Body))
		got["MQTT"] = append(got["MQTT"], string(harness.Receive(c.t, messages).Payload()))
	}
	for protocol, bodies := range got {
		if !slices.Equal(bodies, c.confirmed) {
			c.t.Errorf("messages over %s: got %v, want %v", protocol, bodies, c.confirmed)
		}
	}
}
