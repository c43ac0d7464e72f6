package differential

import (
	"net/url"
	"slices"
	"strings"
	"sync"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire/wiretest"
)

func TestHTTPBackendRequestsMatchRabbitMQ(t *testing.T) {
	if *installation == "" {
		t.Skip("needs RabbitMQ; run make test-differential")
	}

	want := backendRequests(t, func(base string, _ []string) harness.Addresses {
		config := harness.RabbitMQConfig{Prefix: *installation, Nodes: 1, MQTT: true}
		config.Plugins = []string{"rabbitmq_auth_backend_http"}
		config.Settings = []string{"auth_backends.1 = http", "auth_http.http_method = post"}
		for _, path := range []string{"user", "vhost", "resource", "topic"} {
			config.Settings = append(config.Settings, "auth_http."+path+"_path = "+base+"/"+path)
		}
		return harness.StartRabbitMQCluster(t, config).Nodes[0].Addresses
	})
	got := backendRequests(t, func(_ string, args []string) harness.Addresses {
		return harness.Start(t, append(args, "--auth-http-tags", "management")...).Addresses
	})

	if got != want {
		t.Errorf("requests: got\n%s\nwant\n%s", got, want)
	}
}

// backendRequests returns the different requests that a broker sends for an MQTT and an AMQP client.
func backendRequests(t *testing.T, start func(base string, args []string) harness.Addresses) string {
	var mu sync.Mutex
	var requests []string
	at := start(harness.StartAuthService(t, func(path string, v url.Values) string {
		mu.Lock()
		defer mu.Unlock()

		// Only RabbitMQ has a queue for each subscriber, and only here does a queue receive the MQTT topic of its name.
		if !strings.HasPrefix(v.Get("name"), "mqtt-subscription-") && v.Get("routing_key") != "orders" {
			requests = append(requests, path+"?"+v.Encode())
		}
		if path == "user" {
			return "allow management"
		}
		return "allow"
	}))

	device := wiretest.Open(t, at.MQTT, wiretest.ConnectRequest{
		Version:     wire.V5,
		ClientID:    "dev7",
		Clean:       true,
		HasUser:     true,
		User:        "/:fleet",
		HasPassword: true,
		Password:    []byte("a&b"),
	})
	device.Publish("spBv1.0/plant/DDATA", "x")
	device.Subscribe(wire.Filter{Name: "dev/+/v1.2/#", QoS: 1})

	conn, err := amqp.Dial("amqp://app:secret@" + at.AMQP)
	harness.Must(t, err)
	ch, err := conn.Channel()
	harness.Must(t, err)
	harness.Must(t, ch.Confirm(false))
	harness.Declare(t, ch, "orders", "order.*")
	harness.PublishConfirmed(t, ch, "amq.topic", "order.new", amqp.Publishing{})
	_, _, err = ch.Get("orders", true)
	harness.Must(t, err)
	harness.Must(t, conn.Close())

	mu.Lock()
	defer mu.Unlock()
	slices.Sort(requests)
	return strings.Join(slices.Compact(requests), "\n")
}
