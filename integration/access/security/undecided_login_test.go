package security

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire/wiretest"
)

func TestLoginThatTheServiceCannotDecideIsNotAnswered(t *testing.T) {
	t.Parallel()
	service := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusServiceUnavailable)
	}))
	t.Cleanup(service.Close)
	_, args := harness.StartAuthService(t, nil)
	b := harness.Start(t, append(args, "--auth-http-user-path", service.URL)...)

	for _, version := range []byte{wire.V311, wire.V5} {
		req := deviceLogin("d1", "d1")
		req.Version = version
		c := wiretest.Dial(t, b.MQTT, version)
		c.Send(req.Append(nil))
		c.WantEnd(0)
	}

	if _, _, err := b.OpenAMQP10(t, "app", "key"); err == nil || !strings.Contains(err.Error(), "EOF") {
		t.Errorf("AMQP 1.0: got %v, want a closed socket", err)
	}

	const startOk = "\x00\x0a\x00\x0b\x00\x00\x00\x00\x05PLAIN\x00\x00\x00\x08\x00app\x00key\x05en_US"
	c := wiretest.Dial(t, b.AMQP, 0)
	c.SendRaw("AMQP\x00\x00\x09\x01\x01\x00\x00\x00\x00\x00\x20" + startOk + "\xce")
	if got, err := io.ReadAll(c); err != nil || !strings.HasSuffix(string(got), "en_US\xce") {
		t.Errorf("AMQP 0-9-1: got %q, %v; want only connection.start", got, err)
	}
}
