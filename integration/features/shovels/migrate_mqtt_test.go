package shovels

import (
	"net/url"
	"os"
	"regexp"
	"strings"
	"testing"

	mqtt "github.com/eclipse/paho.mqtt.golang"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire/wiretest"
)

// guideCommands returns the arguments of the commands that the migration guide has for MQTT clients.
func guideCommands(t *testing.T) (commands [][]string) {
	guide, err := os.ReadFile("../../../docs/guides/migrate-from-rabbitmq.md")
	harness.Must(t, err)
	_, section, _ := strings.Cut(string(guide), "### MQTT clients")
	section, _, _ = strings.Cut(section, "\n## ")

	for _, line := range regexp.MustCompile(`(?m)^    trivium (.*)`).FindAllStringSubmatch(section, -1) {
		commands = append(commands, strings.Fields(strings.ReplaceAll(line[1], "'", "")))
	}
	if len(commands) != 3 {
		t.Fatalf("commands of the guide: got %q, want serve and two bindings", commands)
	}
	return commands
}

// addFleetTenant creates the tenant iot, with all permissions for some users.
func (a api) addFleetTenant(users ...string) {
	a.Must(a.t, "PUT", "vhosts/iot", nil)
	for _, user := range users {
		a.Must(a.t, "PUT", "permissions/iot/"+user, object{"configure": ".*", "write": ".*", "read": ".*"})
	}
}

func TestGuideReplacesTheVHostAndExchangeOfTheMQTTPlugin(t *testing.T) {
	t.Parallel()
	commands := guideCommands(t)
	node := harness.Start(t, commands[0][1:]...)
	guest(t, node.Addresses).addFleetTenant("guest")

	conn, err := amqp.Dial(amqpURI(node.Addresses) + "/iot")
	harness.Must(t, err)
	defer conn.Close()
	ch, err := conn.Channel()
	harness.Must(t, err)
	harness.Must(t, ch.Confirm(false))
	backend := client{t, ch}
	readings := backend.queue(nil)
	harness.Must(t, ch.ExchangeDeclare("devices", "topic", true, false, false, false, nil))
	harness.Must(t, ch.QueueBind(readings, "dev.*.state", "devices", false, nil))

	for _, command := range commands[1:] {
		trivium(t, node.Addresses, 0, "", command...)
	}
	device, received := subscribe(t, node.Addresses, "cmd/d1")
	harness.WaitToken(t, device.Publish("dev/d1/state", 1, false, "21"))
	backend.publish("devices", "cmd.d1", "on", "off")

	backend.expect(readings, "21")
	expectMQTT(t, received, "cmd/d1", "on")
	expectMQTT(t, received, "cmd/d1", "off")

	_, received = subscribe(t, node.Addresses, "v1.0/d1/cmd")
	backend.publish("devices", "v1.0/d1/cmd", "on")
	expectMQTT(t, received, "v1.0/d1/cmd", "on")
}

func TestMigrationPointsToTheGuideForMQTT(t *testing.T) {
	t.Parallel()
	source, target := harness.Start(t).Addresses, harness.Start(t)
	if *rabbitMQPrefix != "" {
		config := harness.RabbitMQConfig{Prefix: *rabbitMQPrefix, Nodes: 1, Management: true, MQTT: true}
		source = harness.StartRabbitMQCluster(t, config).Nodes[0].Addresses
		awaitRabbitMQ(t, source)
	}

	migrator(t, source, target.Addresses)(0, "--dry-run", "migrate-from-rabbitmq.md#mqtt-clients")
}

func TestDefaultTenantAppliesToEachKindOfLogin(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	_, args := harness.StartAuthService(t, func(_ string, v url.Values) string { return harness.Verdict(v.Get("vhost") == "iot") })
	ca := harness.NewAuthority(t)
	node, secure := harness.StartSecure(t, ca, append(args, "--mqtt-default-tenant", "iot", "--mqtt-client-auth", "request")...)
	a := guest(t, node.Addresses)
	for _, user := range []string{"fleet", "svc:fleet", "stranger"} {
		a.Must(t, "PUT", "users/"+user, object{"password": "secret", "tags": ""})
		a.grant(user, ".*")
	}
	a.addFleetTenant("guest", "fleet", "svc:fleet")
	as := func(user string) func(*mqtt.ClientOptions) {
		return func(o *mqtt.ClientOptions) { o.SetUsername(user).SetPassword("secret") }
	}

	for user, tenant := range map[string]string{"": "iot", "fleet": "iot", "svc:fleet": "iot", "outside": "iot", "/:fleet": "%2F"} {
		id := harness.Name("device")
		node.DialMQTT(t, id, as(user))
		if _, err := a.Try("GET", "mqtt/sessions/"+tenant+"/"+id, nil); err != nil {
			t.Errorf("session of login %q: got %v, want it in tenant %s", user, err, tenant)
		}
	}
	if _, _, err := node.OpenMQTT("stranger", as("stranger")); err == nil {
		t.Error("login without a permission in the default tenant: got a connection, want a refusal")
	}

	options := mqtt.NewClientOptions().AddBroker("ssl://" + secure.MQTT)
	certified := mqtt.NewClient(options.SetClientID("certified").SetTLSConfig(ca.Trust("fleet")))
	harness.WaitToken(t, certified.Connect())
	defer certified.Disconnect(0)
	a.Must(t, "GET", "mqtt/sessions/iot/certified", nil)

	connectWithScram(t, node.MQTT, "fleet", "secret")
	a.Must(t, "GET", "mqtt/sessions/iot/scram", nil)

	c := dial(t, node.Addresses)
	harness.Declare(t, c.Channel, "root", "dev.1")
	harness.ExpectOutput(t, 0, []string{"pub", "-p", "mqtt", "--server", node.MQTT, "--tenant", "/", "dev/1", "21"})
	c.expect("root", "21")
}

func TestMixedBenchmarkIgnoresTheDefaultTenant(t *testing.T) {
	t.Parallel()
	node := harness.Start(t, "--mqtt-default-tenant", "iot")

	args := []string{"bench", "mixed", "--server", node.AMQP, "--mqtt-server", node.MQTT, "--messages", "10"}
	harness.ExpectOutput(t, 0, args, "10 received")
}

// connectWithScram logs in with the client ID "scram".
func connectWithScram(t *testing.T, address, user, password string) {
	const method = "SCRAM-SHA-256"
	session, first, err := scram.Auth{User: user, Pass: password}.AsSha256Mechanism().Authenticate(t.Context(), "")
	harness.Must(t, err)
	c := wiretest.Dial(t, address, wire.V5)
	req := wiretest.ConnectRequest{Version: wire.V5, ClientID: "scram", ReceiveMaximum: 1, AuthMethod: method, AuthData: first}
	c.Send(req.Append(nil))

	challenge, err := wire.ParseAuth(c.Want(wire.Auth))
	harness.Must(t, err)
	_, proof, err := session.Challenge(challenge.Data)
	harness.Must(t, err)
	c.Send((&wire.AuthExchange{Code: wire.ContinueAuth, Method: method, Data: proof}).Append(nil))
	c.Want(wire.Connack)
}
