package listeners

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/ports"
)

// The statuses and bodies are those of RabbitMQ 4.2. The certificates expire in 30 days.
func TestCertificateExpirationCheck(t *testing.T) {
	const check = "health/checks/certificate-expiration/"
	clients, nodes := harness.NewAuthority(t), harness.NewAuthority(t)

	address, err := ports.Reserve()
	harness.Must(t, err)
	cert, key := nodes.Node("1", "127.0.0.1")
	b, at := harness.StartSecure(t, clients, "--amqp-client-auth", "require",
		"--node-id", "1", "--cluster", address, "--cluster-ca", nodes.CA, "--cluster-cert", cert, "--cluster-key", key)

	for _, tt := range []struct {
		within string
		status int
		body   string
	}{
		{"29/days", 200, `{"status":"ok"}`},
		{"4/Weeks", 200, `{"status":"ok"}`},
		{"31/days", 503, `"status":"failed"`},
		{"5/weeks", 503, `"status":"failed"`},
		{"1/months", 503, `"status":"failed"`},
		{"1000/years", 503, `"reason":"Certificates expiring"`},
		{"soon/days", 400, `"reason":"Invalid expiration value."`},
		{"1/hours", 400, `"reason":"Time unit not recognised. Supported units: days, weeks, months, years."`},
	} {
		if status, body := b.API().Call(t, "GET", check+tt.within, nil); status != tt.status || !strings.Contains(body, tt.body) {
			t.Errorf("%s: got %d %s, want %d with %s", tt.within, status, body, tt.status, tt.body)
		}
	}

	var report struct {
		Expired []struct {
			Protocol, Interface, Cacertfile string
			Port                            int
			Cert                            []string `json:"certfile_expires_on"`
			CA                              []string `json:"cacertfile_expires_on"`
		}
	}

	harness.Must(t, json.Unmarshal([]byte(b.API().Expect(t, 503, "GET", check+"1/years", nil)), &report))
	var got []string
	for _, l := range report.Expired {
		got = append(got, fmt.Sprintf("%s %s:%d %d %d %s", l.Protocol, l.Interface, l.Port, len(l.Cert), len(l.CA), l.Cacertfile))
		for _, text := range append(l.Cert, l.CA...) {
			if expiry, err := time.Parse(time.DateTime, text); err != nil ||
				(time.Until(expiry)-30*24*time.Hour).Abs() > time.Hour {
				t.Errorf("%s: got expiry %q, want one in 30 days", l.Protocol, text)
			}
		}
	}

	want := []string{
		"amqp/ssl " + at.AMQP + " 1 1 " + clients.CA, "mqtt/ssl " + at.MQTT + " 1 0 ", "https/web-mqtt " + at.WSS + " 1 0 ",
		"kafka/ssl " + at.Kafka + " 1 0 ", "https " + at.HTTP + " 1 0 ", "clustering " + address + " 1 1 " + nodes.CA,
	}

	if !slices.Equal(got, want) {
		t.Errorf("listeners with the numbers of expiring certificates and CAs: got %q, want %q", got, want)
	}
}
