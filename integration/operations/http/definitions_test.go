package http

import (
	"encoding/json"
	"errors"
	"fmt"
	"mime/multipart"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// Definitions from RabbitMQ 3.10.8 import with working passwords, and can be exported to
// another node.
func TestImportFromRabbitMQ(t *testing.T) {
	raw, err := os.ReadFile("testdata/rabbitmq.json")
	harness.Must(t, err)
	b := harness.Start(t)
	g := b.API()
	g.Must(t, "POST", "/api/definitions", string(raw))

	conn, err := amqp.Dial("amqp://shop:s3cret@" + b.AMQP + "/shop")
	harness.Must(t, err)
	ch, err := conn.Channel()
	harness.Must(t, err)
	harness.Must(t, ch.Publish("orders", "order.new", false, false, amqp.Publishing{Body: []byte("routed")}))
	wait.For(t, "the binding routes", func() bool {
		d, ok, err := ch.Get("incoming", true)
		return err == nil && ok && string(d.Body) == "routed"
	})

	harness.Must(t, conn.Close())
	if _, err := amqp.Dial("amqp://shop:wrong@" + b.AMQP + "/shop"); err == nil {
		t.Error("any password is good")
	}

	exported := g.Must(t, "GET", "/api/definitions", "")
	g.Must(t, "POST", "/api/definitions", exported) // importing again is not an error

	other := harness.Start(t)
	o := other.API()
	o.Must(t, "POST", "/api/definitions", exported)
	again := o.Must(t, "GET", "/api/definitions", "")
	var x, y object
	harness.Must(t, json.Unmarshal([]byte(exported), &x))
	harness.Must(t, json.Unmarshal([]byte(again), &y))
	for _, part := range []string{
		"users", "vhosts", "permissions", "topic_permissions", "queues", "exchanges", "bindings", "policies",
	} {
		if !reflect.DeepEqual(x[part], y[part]) {
			t.Errorf("%s:\n%v\nbecame\n%v", part, x[part], y[part])
		}
	}

	if n := len(x["bindings"].([]any)); n != 3 {
		t.Errorf("%d bindings, want 3", n)
	}

	// Durable definitions survive a restart.
	o.Must(t, "DELETE", "/api/queues/shop/fleeting", "")
	again = o.Must(t, "GET", "/api/definitions", "")
	if code := other.Stop(); code != 0 {
		t.Fatalf("exit code %d", code)
	}

	other.Run()
	if kept := o.Must(t, "GET", "/api/definitions", ""); kept != again {
		t.Errorf("after a restart:\n%s\nwant\n%s", kept, again)
	}
}

// An import with an invalid definition changes nothing.
func TestImportIsAllOrNothing(t *testing.T) {
	g := shared.API()
	for name, bad := range map[string]string{
		"parameters":     `{"vhosts":[{"name":"half"}],"parameters":[{"vhost":"half","component":"shovel","name":"s","value":{}}]}`,
		"no user":        `{"vhosts":[{"name":"half"}],"permissions":[{"user":"nosuch","vhost":"half","configure":"","write":"","read":""}]}`,
		"pattern":        `{"vhosts":[{"name":"half"}],"permissions":[{"user":"guest","vhost":"half","configure":"(","write":"","read":""}]}`,
		"queue name":     `{"vhosts":[{"name":"half"}],"queues":[{"name":"amq.x","vhost":"half","durable":true}]}`,
		"no queue name":  `{"vhosts":[{"name":"half"}],"queues":[{"name":"","vhost":"half","durable":true}]}`,
		"exchange type":  `{"vhosts":[{"name":"half"}],"exchanges":[{"name":"x","vhost":"half","type":"none"}]}`,
		"no vhost":       `{"vhosts":[{"name":"half"}],"queues":[{"name":"q","vhost":"nosuch","durable":true}]}`,
		"policy's vhost": `{"vhosts":[{"name":"half"}],"policies":[{"vhost":"nosuch","name":"p","pattern":"a","definition":{"max-length":1}}]}`,
		"no queue":       `{"vhosts":[{"name":"half"}],"bindings":[{"source":"amq.topic","vhost":"half","destination":"q","destination_type":"queue","routing_key":"","arguments":{}}]}`,
		"no exchange":    `{"vhosts":[{"name":"half"}],"queues":[{"name":"q","vhost":"half","durable":true}],"bindings":[{"source":"x","vhost":"half","destination":"q","destination_type":"queue","routing_key":"","arguments":{}}]}`,
		"password hash":  `{"vhosts":[{"name":"half"}],"users":[{"name":"u","tags":"","password_hash":"x","hashing_algorithm":"rabbit_password_hashing_sha256"}]}`,
		"no password":    `{"vhosts":[{"name":"half"}],"users":[{"name":"u","tags":"","password":""}]}`,
		"argument":       `{"vhosts":[{"name":"half"}],"queues":[{"name":"q","vhost":"half","durable":true,"arguments":{"x-max-length":"ten"}}]}`,
		"user limits":    `{"vhosts":[{"name":"half"}],"users":[{"name":"u","tags":"","limits":{"max-nothing":1}}]}`,
		"not an object":  `["half"]`,
		"wrong type":     `{"vhosts":"half"}`,
		"not JSON":       `{"vhosts":[{"name":"half"}]`,
		"global setting": `{"vhosts":[{"name":"half"}],"global_parameters":[{"name":"mqtt_port_to_vhost_mapping","value":{}}]}`,
	} {
		if status, answer := g.Call(t, "POST", "/api/definitions", bad); status != 400 {
			t.Errorf("import %s = %d %s, want 400", name, status, answer)
		}
		if status, _ := g.Call(t, "GET", "/api/vhosts/half", ""); status != 404 {
			t.Errorf("%s: the tenant was made", name)
		}
	}
}

// The testdata files rabbitmq-4.2*.json are unedited exports of RabbitMQ 4.2.5.
const (
	brokerExport = "testdata/rabbitmq-4.2.json"
	vhostExport  = "testdata/rabbitmq-4.2-vhost.json"
)

func readFile(t *testing.T, name string) string {
	t.Helper()
	raw, err := os.ReadFile(name)
	harness.Must(t, err)
	return string(raw)
}

// wantSkipped checks that an import report names exactly the plugin configuration in the
// exports.
func wantSkipped(t *testing.T, report string) {
	t.Helper()
	var r struct{ Problems []struct{ Kind, Name string } }
	harness.Must(t, json.Unmarshal([]byte(report), &r))
	if got, want := fmt.Sprint(r.Problems), "[{federation-upstream us} {key of policy federate}]"; got != want {
		t.Errorf("problems = %s, want %s; report: %s", got, want, report)
	}
}

func TestImportFromRabbitMQ42(t *testing.T) {
	t.Parallel()
	b, file := harness.Start(t), readFile(t, brokerExport)

	g := b.API()
	wantSkipped(t, g.Must(t, "POST", "/api/definitions?dry_run=true", file))
	status, refusal := g.Call(t, "POST", "/api/definitions", file)
	wantSkipped(t, refusal)
	harness.ExpectOutput(t, 1, []string{
		"definitions", "import", "--dry-run", brokerExport, "--url", g.URL,
	}, "federation-upstream", "federation-upstream-set")
	if missing, _ := g.Call(t, "GET", "/api/vhosts/shop", ""); status != 400 || missing != 404 {
		t.Fatalf("import = %d and then GET vhost = %d, want 400 and 404", status, missing)
	}
	harness.ExpectOutput(t, 0, []string{
		"definitions", "import", "--skip-unsupported", brokerExport, "--url", g.URL,
	}, "federate", "skipped 2")
	if code := b.Stop(); code != 0 {
		t.Fatalf("exit code %d", code)
	}

	b.Run()
	g = b.API()

	// Everything else is exported as RabbitMQ exported it.
	var want object
	harness.Must(t, json.Unmarshal([]byte(file), &want))
	got := harness.Get[object](t, g, "/api/definitions")
	for _, section := range []string{
		"users", "vhosts", "permissions", "topic_permissions", "parameters", "policies", "queues", "exchanges", "bindings",
	} {
		for _, element := range want[section].([]any) {
			skipped := slices.Contains([]any{"us", "federate"}, element.(object)["name"])
			if element.(object)["component"] == "shovel" {
				element.(object)["user"] = "guest" // the importer
			}
			if found := slices.ContainsFunc(got[section].([]any), func(e any) bool {
				return reflect.DeepEqual(e, element)
			}); found == skipped {
				t.Errorf("%s: %v exported = %v, want %v; section: %v", section, element, found, !skipped, got[section])
			}
		}
	}

	conn, err := amqp.Dial("amqp://shop-app:shop-secret@" + b.AMQP + "/shop")
	harness.Must(t, err)
	defer conn.Close()
	ch, err := conn.Channel()
	harness.Must(t, err)
	harness.Declare(t, ch, "orders.new") // a quorum queue, by the vhost's default
	_, err = ch.QueueDeclare("audit.mine", true, false, false, false, nil)

	wantException(t, err, amqp.AccessRefused, "audit.mine")
	for queue, policy := range map[string]string{"emails": "limits", "audit.log": "streams"} {
		if got := harness.Get[object](t, g, "/api/queues/shop/"+queue)["policy"]; got != policy {
			t.Errorf("policy of %s = %v, want %s", queue, got, policy)
		}
	}
}

func TestImportOneVHost(t *testing.T) {
	t.Parallel()
	g, vhost := shared.API(), harness.Name("copy")
	g.Must(t, "PUT", "/api/vhosts/"+vhost, "")
	g.Must(t, "POST", "/api/definitions/"+vhost, readFile(t, "testdata/rabbitmq-4.2-empty-vhost.json"))

	var body strings.Builder
	form := multipart.NewWriter(&body)
	harness.Must(t, errors.Join(form.WriteField("redirect", "/"),
		form.WriteField("file", readFile(t, vhostExport)), form.Close()))
	_, report := g.With("Content-Type", form.FormDataContentType()).Call(t, "POST",
		"/api/definitions/"+vhost+"?skip_unsupported=true", body.String())

	wantSkipped(t, report)
	got := harness.Get[object](t, g, "/api/definitions/"+vhost)
	n := len(got["queues"].([]any))
	kind := got["metadata"].(object)["default_queue_type"]
	limit := got["limits"].(object)["max-queues"]
	if n != 8 || kind != "quorum" || limit != 500.0 {
		t.Errorf("got %d queues, default type %v and max-queues %v; want 8, quorum and 500", n, kind, limit)
	}
}

// Skipping an invalid restriction must not leave the user with more access than intended.
func TestSkippedTopicPermissionSkipsPermission(t *testing.T) {
	t.Parallel()
	g, name := shared.API(), harness.Name("app")
	g.Must(t, "POST", "/api/definitions?skip_unsupported=true", strings.ReplaceAll(`{"users":[{"name":"NAME","tags":[]}],
		"permissions":[{"user":"NAME","vhost":"/","configure":"","write":".*","read":""}],
		"topic_permissions":[{"user":"NAME","vhost":"/","exchange":"amq.topic","write":"(","read":""}]}`, "NAME", name))
	if got := g.Must(t, "GET", "/api/users/"+name+"/permissions", ""); got != "[]" {
		t.Errorf("permissions = %s, want none", got)
	}
}

// An export restores what only Trivium has, and keeps it out of the parts that RabbitMQ
// validates.
func TestExportOfExtensionsLoadsAtStartup(t *testing.T) {
	t.Parallel()
	source := harness.Start(t)
	a := newAccount(t, source.Addresses, "")

	a.admin.Must(t, "PUT", "/api/topics/"+a.name+"/clicks", `{"partitions":3,"retention_ms":60000}`)
	a.admin.Must(t, "POST", "/api/definitions/"+a.name, `{"topics":[{"name":"state","config":{"cleanup.policy":"compact"}}]}`)
	a.admin.Must(t, "PUT", "/api/exchanges/"+a.name+"/later",
		`{"type":"x-delayed-message","durable":true,"arguments":{"x-delayed-type":"topic"}}`)
	a.admin.Must(t, "POST", "/api/bindings/"+a.name+"/e/later/q/clicks", `{"routing_key":"click.#"}`)
	a.admin.Must(t, "PUT", "/api/policies/"+a.name+"/replay",
		`{"pattern":"^x","definition":{"retention-age":1000,"max-length":5}}`)
	a.admin.Must(t, "PUT", "/api/operator-policies/"+a.name+"/replay",
		`{"pattern":"^y","definition":{"retention-age":0,"max-length":7}}`)
	exported := a.admin.Must(t, "GET", "/api/definitions", "")
	var want object
	harness.Must(t, json.Unmarshal([]byte(exported), &want))

	if topics, bindings := want["topics"].([]any), want["topic_bindings"].([]any); len(topics) != 2 ||
		!strings.Contains(exported, `"cleanup.policy":"compact"`) ||
		len(bindings) != 1 || len(want["bindings"].([]any)) != 0 {
		t.Errorf("export = %s, want two topics with their settings, one topic binding and no other binding", exported)
	}
	if strings.Contains(fmt.Sprint(want["policies"], want["parameters"]), "retention-age") ||
		strings.Contains(exported, `"password_hash":"$2`) {
		t.Errorf("RabbitMQ would reject the policies or users of %s", exported)
	}

	file := filepath.Join(t.TempDir(), "definitions.json")
	harness.Must(t, os.WriteFile(file, []byte(exported), 0o600))
	a.at = harness.Start(t, "--definitions-file", file).Addresses
	if got := a.at.API().Must(t, "GET", "/api/definitions", ""); got != exported {
		t.Errorf("export after loading = %s\nwant %s", got, exported)
	}
	a.channel(t)
}

func TestAdministratorInDefinitionsFileReplacesGuest(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "definitions.json")
	harness.Must(t, os.WriteFile(file, []byte(`{"users":[{"name":"root","password":"secret","tags":"administrator"}]}`), 0o600))
	api := harness.Start(t, "--definitions-file", file).API()
	api.As("root", "secret").Expect(t, 404, "GET", "users/guest", nil)
	api.Expect(t, 401, "GET", "whoami", nil)
}

func TestUnsupportedDefinitionsAtStartup(t *testing.T) {
	t.Parallel()
	file, err := filepath.Abs(brokerExport)
	harness.Must(t, err)
	harness.ExpectOutput(t, 2, []string{"serve", "--data", t.TempDir(), "--definitions-file", file,
		"--amqp", "127.0.0.1:0", "--mqtt", "127.0.0.1:0", "--kafka", "127.0.0.1:0", "--http", "127.0.0.1:0"},
		"federation-upstream 'us'")
	b := harness.Start(t, "--definitions-file", file, "--definitions-skip-unsupported")
	b.API().Must(t, "GET", "/api/queues/shop/orders.new", "")
}

// A failover does not load an unchanged file again, which would undo later changes.
func TestClusterLoadsDefinitionsOnce(t *testing.T) {
	slow.Skip(t)
	t.Parallel()

	file := filepath.Join(t.TempDir(), "definitions.json")
	harness.Must(t, os.WriteFile(file,
		[]byte(`{"queues":[{"name":"kept","vhost":"/","durable":true},{"name":"deleted","vhost":"/","durable":true}]}`), 0o600))
	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3, Guest: true, Args: []string{"--definitions-file", file}})
	leader, err := c.Leader(harness.Timeout)
	harness.Must(t, err)
	leader.API().Must(t, "DELETE", "/api/queues/%2F/deleted", "")
	leader.Kill()
	leader, err = c.NextLeader(leader, harness.Timeout)
	harness.Must(t, err)

	wait.Equal(t, "the new leader serves", 200, func() int {
		status, _ := leader.API().Call(t, "GET", "/api/queues", "")
		return status
	})
	if queues := harness.Get[[]object](t, leader.API(), "/api/queues"); len(queues) != 1 || queues[0]["name"] != "kept" {
		t.Errorf("queues after the failover = %v, want only 'kept'", queues)
	}
}
