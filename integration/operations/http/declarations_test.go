package http

import (
	"net/http"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/protocols/admin/api"
)

// startWithSamples starts a broker with sampleObjects, and returns the client of an administrator who has all
// permissions in the tenant "own" and none in "foreign".
func startWithSamples(t *testing.T) harness.API {
	guest := harness.StartAlone(t).API()
	guest.Must(t, "POST", "definitions", sampleObjects())
	return guest.As("administrator", "secret")
}

// withField adds a field to a JSON object, which may be empty.
func withField(object, field string) string {
	if object == "" {
		return "{" + field + "}"
	}
	return "{" + field + "," + object[1:]
}

// hasRawBody reports whether the body of an operation is a message.
func hasRawBody(op *api.Declaration) bool { return op == api.Publish.Declaration }

func TestEveryOperationRefusesWhatItDoesNotTake(t *testing.T) {
	admin := startWithSamples(t)
	before := admin.Must(t, "GET", "definitions", nil)

	for _, op := range api.Declarations() {
		for _, template := range op.Paths() {
			route := op.Method() + " " + template
			method, path, query, body := sampleRequest(route, "own")
			refuses := func(name, query, body string) {
				if status, text := admin.Call(t, method, path+"?"+query, body); status != http.StatusBadRequest ||
					!strings.Contains(text, name) {
					t.Errorf("%s?%s %s: got %d %.200s, want 400 with %q", route, query, body, status, text, name)
				}
			}

			if !op.Lenient {
				refuses("invented", query+"&invented=1", body)
			}

			// A cluster checks the names of its settings, and a comparison lists the problems of a file.
			if !op.Lenient && !hasRawBody(op) && op != api.PutClusterSettings.Declaration &&
				op != api.DiffDefinitions.Declaration {
				refuses("invented", query, withField(body, `"invented":1`))
			}

			if op.IsRead() {
				continue
			}

			refuses("dry-run", query+"&dry-run=true", body)
			if !hasRawBody(op) {
				refuses("dryRun", query, withField(body, `"dryRun":true`))
			}
			if op.DryRun == api.RefusesDryRun {
				refuses("dry_run", query+"&dry_run=true", body)
			}
			if op.DryRun != api.RefusesDryRun {
				admin.Call(t, method, path+"?"+query+"&dry_run=true", body) // it must change nothing
			}

			if _, tenantPath, _, _ := sampleRequest(route, "foreign"); op.Tenant == api.OwnTenant && tenantPath != path {
				admin.Expect(t, http.StatusUnauthorized, method, tenantPath+"?"+query, body)
			}
		}
	}

	if after := admin.Must(t, "GET", "definitions", nil); after != before {
		t.Errorf("the definitions after the refused requests and the dry runs:\n%s\nwant\n%s", after, before)
	}
}

func TestNoOperationServesAForeignTenant(t *testing.T) {
	stranger := startWithSamples(t).As("policymaker", "secret")

	for route := range routesWithLogin() {
		if !strings.Contains(route, "{vhost}") {
			continue
		}

		method, path, query, body := sampleRequest(route, "foreign")
		if status, text := stranger.Call(t, method, path+"?"+query, body); status != http.StatusUnauthorized &&
			status != http.StatusForbidden {
			t.Errorf("%s: got %d %.200s, want 401 or 403", route, status, text)
		}
	}
}

func TestRabbitMQOperationsIgnoreUnknownInput(t *testing.T) {
	admin := startWithSamples(t)

	for route, op := range routesWithLogin() {
		isImport := op.Request == api.ImportDefinitions.Request // an unknown section is one of its problems
		if !op.Lenient || isImport || op.Method() == http.MethodDelete {
			continue
		}

		method, path, query, body := sampleRequest(route, "own")
		if _, text := admin.Call(t, method, path+"?"+query+"&invented=1",
			withField(body, `"invented":1`)); strings.Contains(text, "invented") {
			t.Errorf("%s: got %.200s, want no word about the unknown input", route, text)
		}
	}
}

func TestResponseOfGetIsAcceptedByPut(t *testing.T) {
	admin := startWithSamples(t)
	admin.Must(t, "PUT", "topics/own/state", `{"config":{"cleanup.policy":"compact"}}`)
	admin.Must(t, "PUT", "quotas", `{"vhost":"own","limits":{"max-queues":100,"max-connections":100}}`)
	admin.Must(t, "PUT", "quotas", `{"user":"x","limits":{"max-connections":100}}`)

	paths := []string{"/api/topics/own/state", "/api/topics/own/state/config"}
	for route, op := range routesWithLogin() {
		if _, path, _, _ := sampleRequest(route, "own"); op.Method() == http.MethodPut && !op.Lenient {
			paths = append(paths, strings.Replace(path, "/topics/own/x", "/topics/own/events", 1))
		}
	}

	checked := 0
	for _, path := range paths {
		status, before := admin.Call(t, "GET", path, nil)
		if status != http.StatusOK {
			continue
		}

		checked++
		admin.Must(t, "PUT", path, before)
		isLive := strings.Contains(path, "/routes/") // its state and counters change by themselves
		if after := admin.Must(t, "GET", path, nil); after != before && !isLive {
			t.Errorf("%s after a PUT of its content: got\n%s\nwant\n%s", path, after, before)
		}
	}

	if checked < 11 {
		t.Errorf("paths with both GET and PUT: got %d, want at least 11", checked)
	}
}

// topicConfig returns the values of a topic's settings.
func topicConfig(t *testing.T, client harness.API, topic string) map[string]string {
	config := map[string]string{}
	for _, setting := range harness.Get[[]struct{ Name, Value string }](t, client, "topics/%2F/"+topic+"/config") {
		config[setting.Name] = setting.Value
	}
	return config
}

func TestPutTopicAppliesItsConfig(t *testing.T) {
	guest := shared.API()
	topic := harness.Name("topic")
	expect := func(topic, name, want string) {
		t.Helper()
		if got := topicConfig(t, guest, topic)[name]; got != want {
			t.Errorf("%s of %s: got %q, want %q", name, topic, got, want)
		}
	}

	guest.Expect(t, 201, "PUT", "topics/%2F/"+topic,
		`{"name":"as exported","partitions":2,"retention_ms":-1,"config":{"cleanup.policy":"compact","retention.ms":"-1"}}`)
	expect(topic, "cleanup.policy", "compact")
	expect(topic, "retention.ms", "-1")

	guest.Expect(t, 204, "PUT", "topics/%2F/"+topic, `{"retention_bytes":1000000,"config":{"max.message.bytes":5000}}`)
	expect(topic, "max.message.bytes", "5000")
	expect(topic, "retention.bytes", "1000000")
	expect(topic, "cleanup.policy", "compact")

	guest.Expect(t, 201, "PUT", "topics/%2F/"+topic+"-copy", guest.Must(t, "GET", "topics/%2F/"+topic, nil))
	expect(topic+"-copy", "cleanup.policy", "compact")

	for _, body := range []string{
		`{"config":{"cleanup.polcy":"compact"}}`,
		`{"retention_ms":1000,"config":{"retention.ms":"2000"}}`,
		`{"compacted":false,"config":{"cleanup.policy":"compact"}}`,
	} {
		guest.Expect(t, 400, "PUT", "topics/%2F/"+topic+"-refused", body)
	}

	guest.Expect(t, 404, "GET", "topics/%2F/"+topic+"-refused", nil)
	guest.Expect(t, 400, "PUT", "topics/%2F/"+topic+"/config", `{"retention.ms":"-1"}`)
}

func TestMoveWithAMisspelledFilterIsRefused(t *testing.T) {
	admin := startWithSamples(t)

	text := admin.Expect(t, 400, "POST", "queues/own/x/move", `{"queue":"to","filter":{"txt":"other"}}`)
	if !strings.Contains(text, "txt") {
		t.Errorf("got %s, want the name of the unknown key", text)
	}
}
