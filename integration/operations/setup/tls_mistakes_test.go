package setup

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// wantFailure runs a command that must fail and print want.
func wantFailure(t *testing.T, want string, args ...string) {
	t.Helper()
	if got, code := harness.Command(t, 2*harness.Timeout, args...); code == 0 || !strings.Contains(got, want) {
		t.Errorf("%v: got exit code %d and %q, want a failure with %q", args, code, got, want)
	}
}

// initNode returns the directory of `trivium config init` for node 1 at a host.
func initNode(t *testing.T, host string) string {
	dir := t.TempDir()
	harness.ExpectOutput(t, 0, []string{"config", "init", "--out", dir, "1=" + host})
	return dir
}

func TestTLSMistakesNameTheirCause(t *testing.T) {
	ca := harness.NewAuthority(t)
	b, secure := harness.StartSecure(t, ca)
	otherCA := initNode(t, "localhost") + "/ca.pem"

	wantFailure(t, "is not trusted; give its file with --ca-file", "status", "--url", "https://"+secure.HTTP, "--ca-file", otherCA)
	wantFailure(t, "this port uses TLS", "status", "--url", "http://"+secure.HTTP)
	wantFailure(t, "this port does not use TLS", "status", "--url", "https://"+b.HTTP)
	for protocol, at := range map[string]struct{ plain, secure string }{
		"amqp":   {b.AMQP, secure.AMQP},
		"amqp10": {b.AMQP, secure.AMQP},
		"mqtt":   {b.MQTT, secure.MQTT},
		"kafka":  {b.Kafka, secure.Kafka},
	} {
		wantFailure(t, "uses TLS, but this command did not", "pub", "q", "m", "-p", protocol, "--server", at.secure)
		wantFailure(t, "not use TLS", "pub", "q", "m", "-p", protocol, "--server", at.plain, "--ca-file", ca.CA)
		wantFailure(t, "is not trusted", "pub", "q", "m", "-p", protocol, "--server", at.secure, "--ca-file", otherCA)
	}

	wait.Contains(t, "the status", "the client rejects the node's certificate", func() string { return trivium(t, b, "status") })
}

func TestCommandNamesAHostThatTheCertificateLacks(t *testing.T) {
	dir := initNode(t, "mq1.example.com")
	_, secure := harness.StartSecure(t, harness.NewAuthority(t), "--tls-cert", dir+"/node1/1.pem", "--tls-key", dir+"/node1/1-key.pem")

	wantFailure(t, "certificate lacks this name", "status", "--url", "https://"+secure.HTTP, "--ca-file", dir+"/ca.pem")
}

func TestConfigCheckWarnsOfMistakes(t *testing.T) {
	dir := initNode(t, "mq1.example.com")
	secure := []string{
		"config",
		"check",
		"--tls-cert",
		dir + "/node1/1.pem",
		"--tls-key",
		dir + "/node1/1-key.pem",
		"--kafka-tls-listen",
		":9093",
	}

	harness.ExpectOutput(t, 0, append(secure, "--kafka-tls-advertise", "mq1.example.com:9093"), "ok")
	wantFailure(t, "is not valid for renamed.example.com", append(secure, "--kafka-tls-advertise", "renamed.example.com:9093")...)
	wantFailure(t, "guest is an administrator", "config", "check", "--access-anonymous-user", "guest")
	wantFailure(
		t,
		"root is an administrator",
		strings.Fields("config check --access-anonymous-user root --admin-user root --admin-password p")...)
	harness.ExpectOutput(t, 0, strings.Fields("config check --access-anonymous-user anyone"), "ok")
}

func TestConfigCheckAsRootNamesAKeyThatTheServiceCannotRead(t *testing.T) {
	const service = 65534
	data := t.TempDir()
	if os.Geteuid() != 0 || os.Chown(data, service, service) != nil {
		t.Skip("needs root")
	}
	folder := filepath.Join(initNode(t, "localhost"), "node1")

	wantFailure(t, "may not read "+folder+"/1-key.pem",
		"config", "check", "--data", data, "--tls-cert", folder+"/1.pem", "--tls-key", folder+"/1-key.pem", "--amqp-tls-listen", ":5671")
}
