package fuzz

import (
	"io"
	"net/http"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/protocols/admin/definitions"
)

// FuzzDefinitions plans an import and compares, but changes nothing. A shovel would connect to the address in an input.
func FuzzDefinitions(f *testing.F) {
	for _, seed := range []string{
		`{"vhosts":[{"name":"v","limits":{"max-queues":1}}],"users":[{"name":"u","password":"p","tags":"monitoring"}],
		"permissions":[{"user":"u","vhost":"v","configure":"^a","write":".*","read":""}],
		"topic_permissions":[{"user":"u","vhost":"v","exchange":"amq.topic","write":"{client_id}","read":".*"}]}`,
		`{"queues":[{"name":"q","vhost":"/","durable":true,"arguments":{"x-message-ttl":5,"x-queue-type":"quorum"}}],
		"exchanges":[{"name":"x","vhost":"/","type":"headers","durable":true,"arguments":{"alternate-exchange":"x"}}],
		"bindings":[{"source":"x","vhost":"/","destination":"q","destination_type":"queue","routing_key":"k","arguments":{}}]}`,
		`{"policies":[{"vhost":"/","name":"p","pattern":"^q","apply-to":"queues","priority":1,"definition":{"max-length":1}}],
		"parameters":[{"component":"shovel","vhost":"/","name":"s",
		"value":{"src-uri":"amqp://","src-queue":"q","dest-uri":"mqtt://host","dest-protocol":"mqtt"}}]}`,
		`{"topics":[{"name":"t","vhost":"/","partitions":2,"config":{"retention.ms":"1"}}],
		"roles":[{"name":"r","permissions":[{"vhost":"/","read":".*","mqtt":[{"effect":"allow","access":"read","filter":"a/#"}]}]}],
		"routes":[{"name":"r","vhost":"/","topic":"t","template":"a/{key}"}],"quotas":[{"vhost":"/","limits":{"max-memory":1}}]}`,
		"queues:\n  - &q {name: q, vhost: /, durable: yes}\n  - <<: *q\n    name: r\n",
	} {
		f.Add([]byte(seed))
	}
	api := harness.Addresses{HTTP: startBroker(f).HTTP}.API()

	f.Fuzz(func(t *testing.T, text []byte) {
		if converted, err := definitions.ToJSON(text); err == nil {
			text = converted
		}

		for _, path := range []string{"definitions?dry_run=true", "definitions-diff?prune=users,roles,rights,policies,bindings"} {
			resp, err := api.Open("POST", path, string(text))
			if err != nil { // net/http closes the connection after a panic
				t.Fatalf("%s: got the error %v, want a response", path, err)
			}

			body, _ := io.ReadAll(resp.Body)
			_ = resp.Body.Close()
			if resp.StatusCode == http.StatusInternalServerError || resp.StatusCode == http.StatusUnauthorized {
				t.Fatalf("%s: got the status %d with %s, want a result or a refusal of the input", path, resp.StatusCode, body)
			}
		}
	})
}
