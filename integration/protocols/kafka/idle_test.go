package kafka

import (
	"crypto/tls"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"os"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
)

// answers sends a request of version 0, and returns an error unless a response comes.
func answers(conn net.Conn, req kmsg.Request) error {
	if err := conn.SetDeadline(time.Now().Add(harness.Timeout)); err != nil {
		return err
	}
	if _, err := conn.Write(kmsg.NewRequestFormatter().AppendRequest(nil, req, 1)); err != nil {
		return err
	}

	var size uint32
	if err := binary.Read(conn, binary.BigEndian, &size); err != nil {
		return err
	}
	_, err := io.CopyN(io.Discard, conn, int64(size))
	return err
}

// idleConnection opens a connection, with TLS unless config is nil, and may ask for the versions.
func idleConnection(t *testing.T, address string, config *tls.Config, askVersions bool) net.Conn {
	t.Helper()
	conn, err := net.Dial("tcp", address)
	harness.Must(t, err)
	t.Cleanup(func() { _ = conn.Close() })

	if config != nil {
		config.ServerName = "localhost"
		secure := tls.Client(conn, config)
		harness.Must(t, secure.Handshake())
		conn = secure
	}

	if askVersions {
		harness.Must(t, answers(conn, kmsg.NewPtrApiVersionsRequest()))
	}
	return conn
}

// Sarama asks for the versions and then waits for its first use. kafka-go sends nothing until then.
func TestClientWithoutSASLMayPauseBeforeItsFirstRequest(t *testing.T) {
	slow.Skip(t)
	const timeout = 2 * time.Second
	authority := harness.NewAuthority(t)
	open, openTLS := harness.StartSecure(t, authority, "--connections-handshake-timeout", timeout.String())
	closed, closedTLS := harness.StartSecure(t, authority, "--connections-handshake-timeout", timeout.String(),
		"--access-anonymous=false", "--tls-client-auth", "request")

	staying := map[string]net.Conn{
		"silent":                          idleConnection(t, open.Kafka, nil, false),
		"after ApiVersions":               idleConnection(t, open.Kafka, nil, true),
		"silent with TLS":                 idleConnection(t, openTLS.Kafka, authority.Trust(), false),
		"silent with a certificate":       idleConnection(t, closedTLS.Kafka, authority.Trust("guest"), false),
		"a certificate, then ApiVersions": idleConnection(t, closedTLS.Kafka, authority.Trust("guest"), true),
	}

	needSASL := map[string]net.Conn{
		"silent":            idleConnection(t, closed.Kafka, nil, false),
		"after ApiVersions": idleConnection(t, closed.Kafka, nil, true),
		"silent with TLS":   idleConnection(t, closedTLS.Kafka, authority.Trust(), false),
	}

	for name, conn := range needSASL {
		harness.Must(t, conn.SetReadDeadline(time.Now().Add(harness.Timeout)))
		if _, err := conn.Read(make([]byte, 1)); err == nil || errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("%s, where SASL is needed: got %v, want a closed connection", name, err)
		}
	}

	// The others were opened earlier, so their deadlines have passed too.
	for name, conn := range staying {
		if err := answers(conn, kmsg.NewPtrMetadataRequest()); err != nil {
			t.Errorf("%s: got %v after the pause, want a response", name, err)
		}
	}
}

// Sarama connects early, and begins the TLS handshake with its first request.
func TestClientWithoutSASLMayPauseBeforeItsTLSHandshake(t *testing.T) {
	slow.Skip(t)
	const timeout = "--connections-handshake-timeout=1s"
	authority := harness.NewAuthority(t)
	_, open := harness.StartSecure(t, authority, timeout)
	_, certified := harness.StartSecure(t, authority, timeout, "--access-anonymous=false", "--tls-client-auth=require")
	_, closed := harness.StartSecure(t, authority, timeout, "--access-anonymous=false")

	beforeHandshake := func(address string, config *tls.Config) net.Conn {
		config.ServerName = "localhost"
		return tls.Client(idleConnection(t, address, nil, false), config)
	}
	staying := map[string]net.Conn{
		"anonymous":          beforeHandshake(open.Kafka, authority.Trust()),
		"with a certificate": beforeHandshake(certified.Kafka, authority.Trust("guest")),
	}

	needsSASL := idleConnection(t, closed.Kafka, nil, false)
	harness.Must(t, needsSASL.SetReadDeadline(time.Now().Add(harness.Timeout)))
	if _, err := needsSASL.Read(make([]byte, 1)); err == nil || errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("where SASL is needed: got %v, want a closed connection", err)
	}

	// The others were opened earlier, so their deadlines have passed too.
	for name, conn := range staying {
		if err := answers(conn, kmsg.NewPtrMetadataRequest()); err != nil {
			t.Errorf("%s: got %v after the pause, want a response", name, err)
		}
	}
}
