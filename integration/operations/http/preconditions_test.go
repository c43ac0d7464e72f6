package http

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
)

// raceToPut sends a PUT to all clients at once, each with a body of its own. It returns the only one that succeeds.
func raceToPut(t *testing.T, clients []harness.API, path string, body func(client int) string, header, value string) (winner int) {
	t.Helper()
	statuses := make([]int, len(clients))
	var all sync.WaitGroup
	for i, client := range clients {
		all.Go(func() {
			response, err := client.With(header, value).Send(http.MethodPut, path, body(i))
			if err != nil {
				t.Error(err)
			}
			statuses[i] = response.Status
		})
	}
	all.Wait()

	refused := 0
	for i, status := range statuses {
		if status == http.StatusPreconditionFailed {
			refused++
		} else {
			winner = i
		}
	}
	if refused != len(clients)-1 || statuses[winner] >= http.StatusMultipleChoices {
		t.Fatalf("PUT %s with %s: got the statuses %v, want one success and otherwise 412", path, header, statuses)
	}
	return winner
}

func TestOneOfConcurrentConditionalPutsWinsInACluster(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3, Guest: true})
	harness.Must(t, c.WaitHealthy(harness.Timeout))
	var clients []harness.API
	for i := range 2 * len(c.Nodes) {
		clients = append(clients, c.Nodes[i%len(c.Nodes)].Addresses.API())
	}
	clients[0].Must(t, http.MethodPut, "topics/%2F/source", `{}`)

	// Each body has a place for a number, which GET shows again. The order matters, and # is the number of the round.
	objects := []struct {
		path, body string
		isFixed    bool
	}{
		{path: "vhosts/v#", body: `{"description":"%d"}`},
		{path: "users/u#", body: `{"tags":"%d"}`},
		{path: "roles/r#", body: `{"description":"%d"}`},
		{path: "permissions/%2F/u#", body: `{"configure":"","write":"","read":"%d"}`},
		{path: "rules/%2F/u#", body: `{"mqtt":[{"effect":"allow","access":"read","filter":"%d"}]}`},
		{path: "vhost-limits/v#/max-queues", body: `{"value":%d}`},
		{path: "policies/%2F/p#", body: `{"pattern":"^none","definition":{"max-length":%d}}`},
		{path: "topics/%2F/t#", body: `{"retention_ms":%d}`},
		{path: "routes/%2F/r#", body: `{"topic":"source","template":"%d"}`},
		{path: "parameters/shovel/%2F/s#", body: `{"stopped":true,"value":{"src-queue":"a","dest-queue":"%d"}}`},
		{path: "queues/%2F/q#", body: `{"durable":true,"arguments":{"x-max-length":%d}}`, isFixed: true},
		{path: "exchanges/%2F/x#", body: `{"type":"direct","arguments":{"alternate-exchange":"%d"}}`, isFixed: true},
		{path: "exchanges/%2F/x#/log", body: `{"retention_ms":%d}`},
	}
	for round := range 5 {
		for _, o := range objects {
			path := strings.ReplaceAll(o.path, "#", fmt.Sprint(round))
			race := func(first int, header, value string) (etag string) {
				body := func(client int) string { return fmt.Sprintf(o.body, first+client) }
				winner := raceToPut(t, clients, path, body, header, value)

				stored, err := clients[round].Send(http.MethodGet, path, nil)
				harness.Must(t, err)
				if !strings.Contains(stored.Body, fmt.Sprint(first+winner)) {
					t.Fatalf("%s: got %s, want the winner's %d", path, stored.Body, first+winner)
				}
				return stored.Header.Get("ETag")
			}

			etag := race(777_000_100, "If-None-Match", "*")
			if !o.isFixed {
				race(777_000_200, "If-Match", etag)
			}
		}
	}
}

func expectCommand(t *testing.T, code int, want string, args ...string) {
	t.Helper()
	if out, got := trivium(t, args...); got != code || !strings.Contains(out, want) {
		t.Errorf("%v: got the exit code %d and %q, want %d and %q", args, got, out, code, want)
	}
}

func TestCommandsThatCreateDoNotReplace(t *testing.T) {
	name := harness.Name("kept")
	shared.API().Must(t, http.MethodPut, "vhosts/"+name, `{"description":"first","tags":"a,b"}`)
	t.Cleanup(func() { shared.API().Must(t, http.MethodDelete, "vhosts/"+name, nil) })

	expectCommand(t, 0, "exists already", "tenant", "create", name)
	expectCommand(t, 0, "exists already", "tenant", "create", name, "--description", "first")
	expectCommand(t, 1, "tenant alter", "tenant", "create", name, "--description", "second")
	expectCommand(t, 0, "Updated tenant", "tenant", "alter", name, "--default-queue-type", "quorum")
	got := shared.API().Must(t, http.MethodGet, "vhosts/"+name+"?columns=description,tags,default_queue_type", nil)
	for _, want := range []string{`"first"`, `["a","b"]`, `"quorum"`} {
		if !strings.Contains(got, want) {
			t.Errorf("got the tenant %s, want it to have %s", got, want)
		}
	}

	for _, line := range []string{
		"topic create t", "route set r t a", `policy set p ^none {"max-length":1}`,
		"shovel set s src-queue=a dest-queue=b --stopped", "topic-permission set guest amq.topic .* .*",
	} {
		args := append(strings.Fields(line), "--create-only", "-t", name)
		expectCommand(t, 0, "", args...)
		expectCommand(t, 1, "already exists", args...)
	}
}

func TestABrokenDefinitionsFileNamesItsCause(t *testing.T) {
	for text, want := range map[string]string{
		"":                                    "the file is empty",
		"\ufeff \r\n":                         "the file is empty",
		"# nothing\n":                         "the file is empty",
		"{\n\"queues\": []\n\"users\": []\n}": "not valid JSON: line 3:",
		`{"queues":[{"name":"a"},{"name":"b","vhost":"/","durable":"maybe"}]}`: "entry 2 of queues (name 'b', vhost '/'): " +
			"invalid value for 'queues.durable': invalid boolean",
		"users:\n- name: sam\n  password: [1]\n": "entry 1 of users (name 'sam'): invalid type for 'users.password': got an array",
		`{"queues":{}}`:                          "invalid type for 'queues': got an object",
	} {
		if got := shared.API().Expect(t, http.StatusBadRequest, http.MethodPost, "definitions", text); !strings.Contains(got, want) {
			t.Errorf("import of %q: got %s, want %q", text, got, want)
		}

		file := filepath.Join(t.TempDir(), "definitions")
		harness.Must(t, os.WriteFile(file, []byte(text), 0o600))
		out, code := trivium(t, "definitions", "import", file)
		if code == 0 || !strings.Contains(strings.ReplaceAll(out, "tenant '", "vhost '"), want) {
			t.Errorf("command line with %q: got the exit code %d and %q, want a failure with %q", text, code, out, want)
		}
	}
}

func TestImportOfSeveralTenantsIntoOneWarns(t *testing.T) {
	file := filepath.Join(t.TempDir(), "definitions")
	harness.Must(t, os.WriteFile(file, []byte(`{"queues":[{"name":"a","vhost":"one"},{"name":"b","vhost":"two"}]}`), 0o600))

	expectCommand(t, 0, "2 tenants all go into tenant '/'", "definitions", "import", file, "-t", "/", "--dry-run")
}
