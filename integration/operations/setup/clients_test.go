package setup

import (
	"crypto/tls"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"

	mqtt "github.com/eclipse/paho.mqtt.golang"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// trivium runs a command that must succeed and print each of want.
func trivium(t *testing.T, b *harness.Broker, line string, want ...string) string {
	t.Helper()
	return harness.ExpectOutput(t, 0, append(strings.Fields(line), "--url", "http://"+b.HTTP), want...)
}

// login describes an MQTT client.
type login struct {
	server, user, password string
	tls                    *tls.Config
	header                 http.Header
}

// check connects the client until the test ends, and checks whether it is admitted.
func (l login) check(t *testing.T, want bool) {
	t.Helper()
	options := mqtt.NewClientOptions().AddBroker(l.server).SetProtocolVersion(4).SetAutoReconnect(false)
	options.SetUsername(l.user).SetPassword(l.password).SetTLSConfig(l.tls).SetHTTPHeaders(l.header)
	client := mqtt.NewClient(options)
	t.Cleanup(func() { client.Disconnect(0) })

	token := client.Connect()
	token.Wait()
	if admitted := token.Error() == nil; admitted != want {
		t.Errorf("login of %q at %s: got error %v, want it admitted: %t", l.user, l.server, token.Error(), want)
	}
}

func TestOpenBrokerTakesOnlyUnknownNamesForAnonymous(t *testing.T) {
	ca := harness.NewAuthority(t)
	b, secure := harness.StartSecure(t, ca, "--access-anonymous-user", "anyone", "--mqtt-unknown-users", "anonymous",
		"--mqtt-client-auth", "request", "--mqtt-ws-origins", "http://raspberrypi.local:9001")
	trivium(t, b, "status", "no user 'anyone'")
	trivium(t, b, "migrate mosquitto --no-acl --anonymous-user anyone", "access.anonymous_user: anyone", "mqtt.unknown_users: anonymous")
	trivium(t, b, "tenant create other")
	plain := "tcp://" + b.MQTT
	fromHost := func(host string) login {
		origin := url.URL{Scheme: "http", Host: host}
		return login{server: "ws://" + secure.WS, user: "stranger", header: http.Header{"Host": {host}, "Origin": {origin.String()}}}
	}

	login{server: plain, user: "DVES_USER", password: "DVES_PASS"}.check(t, true)
	login{server: plain, user: "other:stranger"}.check(t, true)
	fromHost("raspberrypi.local:9001").check(t, true)
	for _, c := range harness.Get[[]struct{ User, VHost string }](t, b.API(), "connections") {
		if c.User != "anyone" || c.VHost != "/" {
			t.Errorf("connection of an unknown name: got %+v, want anyone in /", c)
		}
	}

	for name, refused := range map[string]login{
		"known user":         {server: plain, user: "guest", password: "wrong"},
		"with a tenant":      {server: plain, user: "other:guest", password: "wrong"},
		"without a password": {server: plain, user: "anyone", password: "any"},
		"certificate":        {server: "tls://" + secure.MQTT, user: "stranger", tls: ca.Trust("device")},
		"unlisted host":      fromHost("rebound.example.com"),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			refused.check(t, false)
		})
	}
}

func TestClosedBrokerNeedsBothACertificateAndAPassword(t *testing.T) {
	ca := harness.NewAuthority(t)
	password := filepath.Join(t.TempDir(), "password")
	harness.Must(t, os.WriteFile(password, []byte("secret"), 0o600))
	b, secure := harness.StartSecure(t, ca, "--mqtt-client-auth", "require", "--client-ca-file", ca.CA)
	trivium(t, b, "migrate mosquitto --no-acl", "access.anonymous: false", "admin.user", "admin.password_file")

	b.Stop()
	b.AddArgs("--access-anonymous=false", "--admin-user", "admin", "--admin-password-file", password)
	b.Run()

	login{server: "tcp://" + b.MQTT}.check(t, false)
	login{server: "tls://" + secure.MQTT, tls: ca.Trust("admin")}.check(t, false)
	login{server: "tls://" + secure.MQTT, tls: ca.Trust(), user: "admin", password: "secret"}.check(t, false)
	login{server: "tls://" + secure.MQTT, tls: ca.Trust("admin"), user: "admin", password: "secret"}.check(t, true)
}

func TestPlainClientAtATLSPortIsListedWithoutAnAlert(t *testing.T) {
	b, secure := harness.StartSecure(t, harness.NewAuthority(t))
	wrong := harness.Addresses{AMQP: secure.AMQP, MQTT: secure.MQTT, Kafka: secure.Kafka, HTTP: secure.HTTP}

	for listener, connect := range map[string]func(){
		"amqp/ssl":  func() { _, _, _, _ = wrong.OpenAMQP() },
		"mqtt/ssl":  func() { _, _, _ = wrong.OpenMQTT("device") },
		"kafka/ssl": func() { _ = wrong.DialKafka(t).Ping(t.Context()) },
		"https":     func() { _, _ = wrong.API().Problems() },
	} {
		wait.Contains(t, "the status", "listener "+listener, func() string {
			connect()
			return trivium(t, b, "status")
		})
	}

	trivium(t, b, "status", "Connections without TLS are refused")
	if got := b.Metric(t, `trivium_problems{kind="refusals",severity="warning"}`); got != 0 {
		t.Errorf("refusals in the metric of the alerts: got %v, want 0", got)
	}
}
