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

// indentedBlock matches a block of commands in a guide whose fenced blocks are for the practice cluster.
var indentedBlock = regexp.MustCompile(`(?m)^\n((?:    .*\n)+)`)

// guideSection returns the text below a heading of a guide, up to the next heading.
func guideSection(t *testing.T, guide, heading string) string {
	t.Helper()
	_, rest, found := strings.Cut(read(t, "../../../docs/guides/"+guide), "\n## "+heading+"\n")
	if !found {
		t.Fatalf("sections of %s: got no %q, want one", guide, heading)
	}
	section, _, _ := strings.Cut(rest, "\n## ")
	return section
}

// secureCluster is the cluster of secure-cluster.md, with its operator and its clients.
type secureCluster struct {
	t       *testing.T
	home    string // of the operator
	shell   string // begins each command of the operator
	clients *tlsClients
}

// setUpSecureCluster follows the first three steps of the guide on new hosts.
func setUpSecureCluster(t *testing.T) *secureCluster {
	needSandbox(t)
	cleanUp(t, onEachHost("run $n journalctl --unit trivium --lines 40"), onEachHost("delete $n"))
	sh(t, "%s", onEachHost("create $n"))
	c := &secureCluster{t: t, home: t.TempDir()}
	c.shell = fmt.Sprintf(operatorShell, c.home)
	sh(t, "cp /share/dist/*.deb %s", c.home)

	c.follow("1. Write the configuration", "2. Install the nodes", "3. Check the cluster")
	c.run("trivium queue create " + keptQueue + " --type quorum")
	c.clients = newTLSClients(t, c.home+"/prod")
	return c
}

func (c *secureCluster) run(commands string) {
	c.t.Helper()
	sh(c.t, "%s%s", c.shell, commands)
}

// follow runs sections of secure-cluster.md.
func (c *secureCluster) follow(headings ...string) {
	c.t.Helper()
	for _, heading := range headings {
		followGuide(c.t, c.shell, guideSection(c.t, "secure-cluster.md", heading))
	}
}

// blocks returns the blocks of a section of secure-cluster.md, whose number the test relies on.
func (c *secureCluster) blocks(heading string, want int) []string {
	c.t.Helper()
	blocks := guideBlock.FindAllString(guideSection(c.t, "secure-cluster.md", heading), -1)
	if len(blocks) != want {
		c.t.Fatalf("blocks of %q: got %d, want %d", heading, len(blocks), want)
	}
	return blocks
}

// followIndented runs the first indented block of a section of another guide.
func (c *secureCluster) followIndented(guide, heading string) {
	c.t.Helper()
	block := indentedBlock.FindString(guideSection(c.t, guide, heading))
	if block == "" {
		c.t.Fatalf("indented blocks of %q in %s: got none, want one", heading, guide)
	}
	c.run(block)
}

func (c *secureCluster) awaitHealthy() {
	c.t.Helper()
	await(c.t, "%s trivium status | tee /dev/stderr | grep -x 'No problems.'", c.shell)
}

// publishAtEachNode opens new connections of all three protocols to each node.
func (c *secureCluster) publishAtEachNode() {
	for n := 1; n <= 3; n++ {
		c.clients.publish(fmt.Sprintf("mq%d.example.com", n))
	}
}

func TestSystemdClusterFollowsItsGuide(t *testing.T) {
	c := setUpSecureCluster(t)
	sh(t, "%s", onEachHost("run $n 'trivium health && trivium status && test ! -e /etc/trivium/ca-key.pem'"))
	c.clients.publish("mq1.example.com")

	c.follow("4. Stop a node", "Renew the certificates")
	await(t, "openssl s_client -connect mq2.example.com:5671 </dev/null | openssl x509 | cmp - %s/prod/node2/2.pem", c.home)
	c.clients.publish("mq2.example.com")

	sh(t, "%s; %s", onEachHost("kill $n"), onEachHost("boot $n"))
	c.awaitHealthy()

	sh(t, "sandbox/host.sh delete 1")
	c.clients.publish("mq3.example.com")
	sh(t, "sandbox/host.sh create 1")
	c.follow("Replace a machine", "Add a node")
	c.awaitHealthy()

	sh(t, "sandbox/host.sh run 2 systemctl stop trivium") // the new node is now needed for a majority
	c.clients.checkAll("mq1.example.com")
}

// issuePublicCertificate stands in for a public CA, whose certificate is public-ca.pem.
const issuePublicCertificate = `
key='-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes'
openssl req -x509 $key -subj /CN=public -keyout public-ca-key.pem -out public-ca.pem
openssl req -x509 $key -subj /CN=example.com -keyout privkey.pem -out fullchain.pem -CA public-ca.pem -CAkey public-ca-key.pem \
	-addext 'subjectAltName=DNS:*.example.com' -addext basicConstraints=CA:FALSE
`

func TestSystemdClusterChangesItsCertificatesByTheGuide(t *testing.T) {
	c := setUpSecureCluster(t)

	for i, block := range c.blocks("Replace the CA and the password", 5) {
		followGuide(t, c.shell, block)
		switch i {
		case 0:
			c.clients.use(c.home+"/both-ca.pem", c.home+"/prod2/admin-password")
		case 4:
			c.clients.use(c.home+"/prod/ca.pem", c.home+"/prod/admin-password")
		}
		c.publishAtEachNode()
	}
	c.awaitHealthy()
	sh(t, "for n in 1 2 3; do cmp /hosts/mq$n/etc/trivium/ca.pem %s/prod/ca.pem; done", c.home)
	wantFailure(t, "Login failed", "%s trivium user list --user admin --password-file prod-stolen/admin-password", c.shell)

	c.follow("Renew the certificates") // it must use the new CA, or the restart below fails
	for _, block := range c.blocks("Rename a node", 2) {
		followGuide(t, c.shell, block)
		c.publishAtEachNode()
	}
	wantOutput(t, "broker3.example.com:7420", "%s trivium cluster status", c.shell)
	c.clients.publish("broker3.example.com")

	const public = "Use a public certificate for clients"
	_, settings, _ := strings.Cut(guideSection(t, "secure-cluster.md", public), "```yaml\n")
	settings, _, _ = strings.Cut(settings, "```")
	c.run(issuePublicCertificate + `perl -0pi -e 's|^tls:\n.*\n.*\n|` + settings + `|m' prod/node*/trivium.yaml`)
	c.follow(public)
	c.shell += "export SSL_CERT_FILE=$HOME/public-ca.pem\n"
	c.clients.use(c.home+"/public-ca.pem", c.home+"/prod/admin-password")
	c.publishAtEachNode()

	c.follow("Stop and start the whole cluster")
	c.awaitHealthy()
	c.clients.checkAll("broker3.example.com")
}

func TestSystemdClusterIsUpgradedRestoredAndRecoveredByTheGuides(t *testing.T) {
	c := setUpSecureCluster(t)

	c.followIndented("upgrade.md", "Upgrade the nodes")
	c.followIndented("upgrade.md", "Finalize")
	c.publishAtEachNode()

	c.run("trivium backup --file monday.tar; trivium restore --check --from monday.tar; trivium queue delete " + keptQueue)
	c.followIndented("backup.md", "Restore a secure cluster")
	c.awaitHealthy()
	c.publishAtEachNode()

	c.run("trivium cluster status --wait")
	sh(t, "for n in 1 3; do sandbox/host.sh delete $n; sandbox/host.sh create $n; done")
	c.followIndented("recovery.md", "Two of three nodes are lost")
	install := guideSection(t, "secure-cluster.md", "2. Install the nodes")
	followGuide(t, c.shell, strings.Replace(install, "in 1 2 3", "in 1 3", 1))
	await(t, "%s", onEachHost("run $n trivium health"))
	c.run("trivium cluster status --wait")
	c.clients.checkAll("mq1.example.com")
}

func onEachHost(step string) string { return "for n in 1 2 3; do sandbox/host.sh " + step + "; done" }

// followGuide runs the blocks of a part of the guide. It repeats `trivium status`, as the guide says.
func followGuide(t *testing.T, shell, part string) {
	t.Helper()
	for _, block := range guideBlock.FindAllStringSubmatch(part, -1) {
		commands, want := strings.ReplaceAll(block[1], "|| break", "|| exit"), block[2]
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
	c := &tlsClients{t: t}
	c.use(dir+"/ca.pem", dir+"/admin-password")

	reader := c.dialMQTT("mq1.example.com", "reader", nil)
	harness.WaitToken(t, reader.Subscribe(keptQueue, 1, nil))
	reader.Disconnect(uint(harness.Timeout.Milliseconds()))
	return c
}

// use sets the CAs and the password of later connections.
func (c *tlsClients) use(caFile, passwordFile string) {
	c.password = strings.TrimSpace(read(c.t, passwordFile))
	c.trust = &tls.Config{RootCAs: x509.NewCertPool()}
	c.trust.RootCAs.AppendCertsFromPEM([]byte(read(c.t, caFile)))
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
