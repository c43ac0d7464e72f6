package definitions

import (
	"os"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// everyKind has an entry of each kind that an operator can change.
const everyKind = `
vhosts: [{name: shop, description: first, limits: {max-connections: 10}}]
roles: [{name: reader, permissions: [{vhost: /, read: ^jobs$}]}, {name: former}]
revoked_identities: [{name: "ext:oidc:anna"}]
users:
  - {name: app, password: leaked, tags: [management], roles: [reader], limits: {max-connections: 5}}
  - {name: gone, password: leaked, tags: [management]}
permissions:
  - {user: app, vhost: /, configure: .*, write: .*, read: .*}
  - {user: app, vhost: shop, configure: .*, write: .*, read: .*}
  - {user: gone, vhost: /, configure: ^gone, write: .*, read: .*}
topic_permissions: [{user: app, vhost: /, exchange: amq.topic, write: ^a, read: ^a}]
mqtt_permissions: [{user: app, vhost: /, rules: [{effect: allow, access: read, filter: a/b}]}]
acls: [{user: app, vhost: /, rules: [{effect: allow, access: read, resource: topic, name: audit}]}]
policies: [{name: short, vhost: /, pattern: ^jobs$, definition: {max-length: 10}}]
parameters: [{name: copy, vhost: /, component: shovel, value: {src-uri: "amqp://", src-queue: idle, dest-uri: "amqp://", dest-queue: jobs}}]
queues: [{name: jobs, vhost: /}, {name: idle, vhost: /}, {name: orders, vhost: shop}]
exchanges: [{name: events, vhost: /, type: topic}]
exchange_logs: [{exchange: events, vhost: /, topic: audit}]
routes: [{name: out, vhost: /, topic: jobs, template: out, user: app}]
bindings: [{source: events, vhost: /, destination: jobs, destination_type: queue, routing_key: "#"}]
`

// fileNode is a single node with a definitions.file.
type fileNode struct {
	node
	path, text string
}

func startWithFile(t *testing.T, binary, text string) *fileNode {
	path := writeFile(t, text)
	harness.SingleNode(t, "a cluster skips an unchanged file")
	return &fileNode{node{harness.StartBinary(t, binary, "--definitions-file", path), t}, path, text}
}

// restart restarts the node, after replacing pairs of texts in its file.
func (n *fileNode) restart(replacements ...string) {
	n.Stop()
	n.text = strings.NewReplacer(replacements...).Replace(n.text)
	harness.Must(n.t, os.WriteFile(n.path, []byte(n.text), 0o600))
	n.Run()
}

// changeEverything changes or deletes each object of everyKind that a start does not declare, and returns the export.
func (n *fileNode) changeEverything() string {
	api := n.API()
	api.Must(n.t, "PUT", "users/app", `{"password": "current", "tags": ["monitoring"], "roles": []}`)
	api.Must(n.t, "PUT", "user-limits/app/max-connections", `{"value": 50}`)
	api.Must(n.t, "PUT", "vhosts/shop", `{"description": "changed"}`)
	api.Must(n.t, "PUT", "vhost-limits/shop/max-connections", `{"value": 100}`)
	api.Must(n.t, "PUT", "roles/reader", `{}`)
	api.Must(n.t, "PUT", "policies/%2F/short", `{"pattern": "^jobs$", "definition": {"max-length": 1000}}`)
	for _, path := range []string{
		"users/gone", "roles/former", "permissions/shop/app", "topic-permissions/%2F/app", "parameters/shovel/%2F/copy",
	} {
		api.Must(n.t, "DELETE", path, nil)
	}
	for _, command := range []string{
		"identity restore ext:oidc:anna", "rule remove app read mqtt a/b", "rule remove app read topic audit",
		"route delete out --yes", "exchange log events --off",
	} {
		n.trivium(command)
	}
	return n.export()
}

func (n *fileNode) expectExport(want string) {
	n.t.Helper()
	if got := n.export(); got != want {
		n.t.Fatalf("definitions after a restart:\ngot  %s\nwant %s", got, want)
	}
}

// expectIn checks that the response to a GET contains a text.
func (n *fileNode) expectIn(path, want string) {
	n.t.Helper()
	if got := n.API().Must(n.t, "GET", path, nil); !strings.Contains(got, want) {
		n.t.Errorf("GET %s: got %s, want %s in it", path, got, want)
	}
}

func TestRestartUndoesNoChangeOfAnOperator(t *testing.T) {
	t.Parallel()
	n := startWithFile(t, harness.Binary(t), everyKind)
	changed := n.changeEverything()

	n.restart()
	n.expectExport(changed)
	if got := n.Output(); !strings.Contains(got, "user 'gone': it was deleted") {
		t.Errorf("log: got %q, want a warning of the deleted user", got)
	}

	// Another layout is no edit, and entries that name the deleted user are skipped.
	n.restart("{name: short, vhost: /,", "{vhost: '/', name: short,", "^gone", "^other", "leaked, tags: [management]}", "leaked}")
	n.expectExport(changed)
}

func TestRestartImportsOnlyTheEditsOfTheFile(t *testing.T) {
	t.Parallel()
	n := startWithFile(t, harness.Binary(t), everyKind)
	n.changeEverything()

	n.restart("tags: [management], roles: [reader]", "tags: [policymaker], roles: [reader, former]", "max-length: 10", "max-length: 20")
	n.API().As("app", "current").Expect(t, 200, "GET", "whoami", nil)
	n.expectIn("users/app", `"tags":["policymaker"]`)
	n.expectIn("users/app", `"roles":["reader"]`)
	n.expectIn("policies/%2F/short", `"max-length":20`)
	n.API().Expect(t, 404, "GET", "permissions/shop/app", nil)

	// A new password leaves the tags as they are, and brings a deleted user back with its rights.
	n.trivium("user tags app management")
	n.restart("leaked", "next")
	n.API().As("app", "next").Expect(t, 200, "GET", "whoami", nil)
	n.expectIn("users/app", `"tags":["management"]`)
	n.API().As("gone", "next").Expect(t, 200, "GET", "whoami", nil)
	n.expectIn("permissions/%2F/gone", `"configure":"^gone"`)
}

func TestRestartDeclaresWhatWasDeleted(t *testing.T) {
	t.Parallel()
	n := startWithFile(t, harness.Binary(t), everyKind)
	imported := n.export()
	for _, path := range []string{"queues/%2F/jobs", "exchanges/%2F/events", "vhosts/shop"} {
		n.API().Must(t, "DELETE", path, nil)
	}

	n.restart()

	n.expectExport(imported)
}

func TestOperatorsChangesDoNotFailAStart(t *testing.T) {
	t.Parallel()
	n := startWithFile(t, harness.Binary(t), `
users: [{name: app, password: secret, tags: [administrator, management]}]
permissions: [{user: app, vhost: /, configure: .*, write: .*, read: .*}]
queues: [{name: a, vhost: /}, {name: b, vhost: /}]`)
	api := n.API().As("app", "secret")
	api.Must(t, "DELETE", "queues/%2F/b", nil)
	api.Must(t, "PUT", "vhost-limits/%2F/max-queues", `{"value": 1}`)

	n.restart("[administrator, management]", "[management]")

	api.Expect(t, 200, "GET", "users", nil)
	api.Expect(t, 200, "GET", "queues/%2F/b", nil)
	if got := api.Must(t, "GET", "vhost-limits/%2F", nil); !strings.Contains(got, `"max-queues":1`) {
		t.Errorf("limits: got %s, want the operator's", got)
	}
	if got := n.Output(); !strings.Contains(got, "the last administrator") {
		t.Errorf("log: got %q, want a warning of the last administrator", got)
	}
}

func TestEditedFileUndoesNoChangeInACluster(t *testing.T) {
	slow.Skip(t)
	path := writeFile(t, everyKind)
	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3, Guest: true, Args: []string{"--definitions-file", path}})
	api := c.Nodes[0].API()
	api.Must(t, "PUT", "users/app", `{"password": "current", "tags": ["management"]}`)
	api.Must(t, "DELETE", "users/gone", nil)

	harness.Must(t, os.WriteFile(path, []byte(strings.Replace(everyKind, "max-length: 10", "max-length: 20", 1)), 0o600))
	c.Nodes[1].Kill()
	harness.Must(t, c.Nodes[1].Run())

	wait.For(t, "the edited policy", func() bool {
		got, _ := api.Try("GET", "policies/%2F/short", nil)
		return strings.Contains(got, `"max-length":20`)
	})
	api.As("app", "current").Expect(t, 200, "GET", "whoami", nil)
	api.Expect(t, 404, "GET", "users/gone", nil)
}

func TestSkippedEntryDoesNotUndoTheRepairOfItsPolicy(t *testing.T) {
	t.Parallel()
	n := startWithFile(t, harness.Binary(t), `
queues: [{name: jobs, vhost: /}]
policies: [{name: cap, vhost: /, pattern: ^jobs$, definition: {max-length: 100}}]`)
	publish(t, n.channel("/"), "", "jobs", 50)
	n.restart("max-length: 100", "max-length: 5")
	awaitProblem(t, n.API(), "queue 'jobs' in vhost '/' would drop 45 of 50 messages")

	n.API().Must(t, "PUT", "policies/%2F/cap", `{"pattern": "^jobs$", "definition": {"max-length": 1000}}`)
	n.trivium("queue purge jobs --yes")

	for range 2 {
		n.restart()
		n.expectIn("policies/%2F/cap", `"max-length":1000}`)
	}
}

func TestStartSkipsWhatWouldDiscardAndTriesItAgain(t *testing.T) {
	t.Parallel()
	n := startWithFile(t, harness.Binary(t), `
queues: [{name: jobs, vhost: /}, {name: idle, vhost: /}]
policies:
  - {name: cap, vhost: /, pattern: ^jobs$, definition: {max-length: 10}}
  - {name: other, vhost: /, pattern: ^idle$, definition: {max-length: 30}}`)
	n.API().Must(t, "PUT", "policies/%2F/cap", `{"pattern": "^jobs$", "definition": {"max-length": 1000}}`)
	ch := n.channel("/")
	publish(t, ch, "", "jobs", 50)
	publish(t, ch, "", "undeclared", 5)

	n.restart("name: cap,", "name: cap, priority: 0,", "max-length: 30", "max-length: 20",
		"queues: [", "queues: [{name: undeclared, vhost: /, arguments: {x-max-length: 1}}, ")

	n.expectIn("policies/%2F/other", `"max-length":20`)
	for range 2 {
		awaitProblem(t, n.API(), "queue 'jobs' in vhost '/' would drop 40 of 50 messages")
		awaitProblem(t, n.API(), "queue 'undeclared' in vhost '/' would drop 4 of 5 messages")
		n.expectIn("queues/%2F/jobs", `"messages":50,`)
		n.expectIn("queues/%2F/undeclared", `"messages":5,`)
		n.restart()
	}

	n.trivium("queue purge jobs --yes")
	n.trivium("queue delete undeclared --yes")
	n.restart()
	n.expectIn("policies/%2F/cap", `"max-length":10}`)
	awaitProblem(t, n.API(), "")
}
