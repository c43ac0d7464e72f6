package serve

import (
	"crypto/tls"
	"fmt"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	mqtt "github.com/eclipse/paho.mqtt.golang"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/ports"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// behindProxy are the flags with which admitted can pose as clients on another host.
var behindProxy = []string{
	"--proxy-trusted", "127.0.0.1/32", "--amqp-proxy-protocol", "optional", "--mqtt-proxy-protocol", "optional",
}

// dialFromElsewhere returns a connection that the broker attributes to another host.
func dialFromElsewhere(t *testing.T, address string) net.Conn {
	t.Helper()
	conn, err := net.Dial("tcp", address)
	harness.Must(t, err)
	t.Cleanup(func() { _ = conn.Close() })
	_, err = conn.Write([]byte("PROXY TCP4 192.0.2.7 192.0.2.1 40000 1883\r\n"))
	harness.Must(t, err)
	return conn
}

// admitted reports whether guest and an anonymous client can log in from another host.
func admitted(t *testing.T, at harness.Addresses) (guest, anonymous bool) {
	t.Helper()
	conn, err := amqp.Open(dialFromElsewhere(t, at.AMQP), amqp.Config{
		Vhost: "/",
		SASL:  []amqp.Authentication{&amqp.PlainAuth{Username: "guest", Password: "guest"}},
	})

	guest = err == nil
	if guest {
		harness.Must(t, conn.Close())
	}

	socket := dialFromElsewhere(t, at.MQTT)
	options := mqtt.NewClientOptions().AddBroker("tcp://" + at.MQTT).SetProtocolVersion(4).SetAutoReconnect(false)
	options.SetCustomOpenConnectionFn(func(*url.URL, mqtt.ClientOptions) (net.Conn, error) { return socket, nil })
	client := mqtt.NewClient(options)
	token := client.Connect()
	token.Wait()
	anonymous = token.Error() == nil
	if anonymous {
		client.Disconnect(0)
	}
	return guest, anonymous
}

func TestDevModeAdmitsEveryoneAndKeepsNothing(t *testing.T) {
	t.Parallel()
	temp := t.TempDir()
	b, err := harness.NewBroker(harness.Binary(t), "", slices.Concat(behindProxy, []string{"--dev"})...)
	harness.Must(t, err)
	data := slices.Index(b.Argv, "--data")
	b.Argv = slices.Delete(b.Argv, data, data+2)
	b.Env = append(os.Environ(), "TMPDIR="+temp)
	b.KillOnCleanup(t)
	harness.Must(t, b.Start())

	if guest, anonymous := admitted(t, b.Addresses); !guest || !anonymous {
		t.Errorf("from another host: got guest %v and anonymous %v, want both admitted", guest, anonymous)
	}
	wait.Contains(t, "the warning", "development mode", b.Output)
	if dirs, _ := os.ReadDir(temp); len(dirs) != 1 {
		t.Errorf("temporary files: got %v, want the data directory", dirs)
	}

	_, err = b.Terminate()
	harness.Must(t, err)
	if left, _ := os.ReadDir(temp); len(left) > 0 {
		t.Errorf("temporary files after the stop: got %v, want none", left)
	}
}

func TestDevModeRefusesDataAndJoin(t *testing.T) {
	t.Parallel()
	refused(t, nil, "--dev", quiet(t, "--dev")...)
	refused(t, nil, "--dev", "serve", "--dev", "--join", "127.0.0.1:7420")
}

func TestGuestComesFromElsewhereOnlyWhileItIsTheConfiguredAdministrator(t *testing.T) {
	t.Parallel()
	password := filepath.Join(t.TempDir(), "password")
	harness.Must(t, os.WriteFile(password, []byte("guest\n"), 0o600))
	asGuest := []string{"--admin-user", "guest", "--admin-password-file", password}
	b := harness.Start(t, slices.Concat(behindProxy, asGuest)...)
	if guest, anonymous := admitted(t, b.Addresses); !guest || anonymous {
		t.Errorf("with admin.user: got guest %v and anonymous %v, want only guest admitted", guest, anonymous)
	}
	wait.Contains(t, "the warning", "guest can log in from any address", b.Output)

	b.Stop()
	b.Argv = b.Argv[:len(b.Argv)-len(asGuest)]
	b.Run()
	if guest, anonymous := admitted(t, b.Addresses); guest || anonymous {
		t.Errorf("without admin.user: got guest %v and anonymous %v, want neither admitted", guest, anonymous)
	}
}

func TestKafkaOverTLSAdvertisesANameOfItsCertificate(t *testing.T) {
	t.Parallel()
	authority := harness.NewAuthority(t)
	cert, key := authority.Server("broker") // for localhost and 127.0.0.1
	address := strings.Replace(ports.Address(t), "127.0.0.1", "127.0.0.2", 1)
	if !canListen(address) {
		t.Skip("needs the loopback address 127.0.0.2, which macOS lacks")
	}
	harness.Start(t, "--kafka-tls-listen", address, "--tls-cert", cert, "--tls-key", key)

	trust := authority.Trust()
	trust.ServerName = "localhost"
	client := harness.Addresses{Kafka: address}.DialKafka(t, kgo.Dialer((&tls.Dialer{Config: trust}).DialContext))
	metadata, err := kmsg.NewPtrMetadataRequest().RequestWith(t.Context(), client)
	if err != nil || metadata.Brokers[0].Host != "localhost" {
		t.Errorf("got metadata %+v and error %v, want the host localhost", metadata, err)
	}
}

// writeDefinitions returns the path of a definitions file with one administrator.
func writeDefinitions(t *testing.T, user, password string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "definitions.json")
	harness.Must(t, os.WriteFile(path,
		fmt.Appendf(nil, `{"users":[{"name":%q,"password":%q,"tags":["administrator"]}]}`, user, password), 0o600))
	return path
}

func TestImportDoesNotResetThePasswordOfARemoteGuest(t *testing.T) {
	t.Parallel()
	args := []string{
		"--admin-user", "guest", "--admin-password", "configured", "--definitions-file", writeDefinitions(t, "guest", "guest"),
	}
	b := harness.Start(t, slices.Concat(behindProxy, args)...)

	if guest, _ := admitted(t, b.Addresses); guest {
		t.Error("guest with the imported password: got admitted from another host, want refused")
	}
	b.API().As("guest", "configured").Must(t, "GET", "whoami", nil)
}

func TestDevModeKeepsGuestBesideAnImportedAdministrator(t *testing.T) {
	t.Parallel()
	b, err := harness.NewBroker(harness.Binary(t), "",
		slices.Concat(behindProxy, []string{"--dev", "--definitions-file", writeDefinitions(t, "boss", "secret")})...)
	harness.Must(t, err)
	data := slices.Index(b.Argv, "--data")
	b.Argv = slices.Delete(b.Argv, data, data+2)
	b.Env = append(os.Environ(), "TMPDIR="+t.TempDir())
	b.KillOnCleanup(t)
	harness.Must(t, b.Start())

	if guest, anonymous := admitted(t, b.Addresses); !guest || !anonymous {
		t.Errorf("got guest %v and anonymous %v, want both admitted", guest, anonymous)
	}
}
