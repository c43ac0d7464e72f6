package mixed

import (
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

// The expected values are those of RabbitMQ 4.2.5.
func TestHTTPAnswersThatRabbitMQToolsNeed(t *testing.T) {
	t.Parallel()
	api := harness.Start(t, "--amqp-product", "RabbitMQ").API()
	header := func(api harness.API, method, path string, body any, name string) string {
		t.Helper()
		resp, err := api.Open(method, path, body)
		harness.Must(t, err)
		harness.Must(t, resp.Body.Close())
		return resp.Header.Get(name)
	}

	const realm = `Basic realm="RabbitMQ Management"`
	if got := header(api.Anonymous(), "GET", "overview", nil, "WWW-Authenticate"); got != realm {
		t.Errorf("challenge = %s, want %s", got, realm)
	}

	api.Must(t, "PUT", "queues/%2F/q", `{"durable":true}`)
	if got := header(api, "POST", "bindings/%2F/e/amq.topic/q/q", `{"routing_key":"k"}`, "Location"); got != "q/k" {
		t.Errorf("location of a new binding = %s, want q/k", got)
	}

	node := harness.Get[[]struct{ Name string }](t, api, "nodes")[0].Name
	var memory struct {
		Memory struct{ Total struct{ RSS int64 } }
	}
	api.Get(t, "nodes/"+node+"/memory", &memory)
	if got := memory.Memory.Total.RSS; got <= 0 {
		t.Errorf("total memory = %d, want more than 0", got)
	}
}
