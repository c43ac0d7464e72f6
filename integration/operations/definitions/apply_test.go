package definitions

import (
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

const shop = `
users:
  - {name: app, password: app-secret}
  - {name: intern, password: intern-secret}
permissions:
  - {user: app, vhost: /, configure: "", write: ".*", read: ".*"}
  - {user: intern, vhost: /, configure: "", write: "", read: ".*"}
topics: [{name: telemetry, vhost: /, partitions: 2, retention_ms: 2592000000}]
queues: [{name: orders, vhost: /}]
exchanges: [{name: events, vhost: /, type: topic}]
bindings: [{source: events, vhost: /, destination: orders, destination_type: queue, routing_key: "order.*"}]
`

// editedShop has a longer retention, more partitions, a topic setting, another binding key, and no intern.
var editedShop = strings.NewReplacer(
	"partitions: 2, retention_ms: 2592000000",
	"partitions: 4, retention_ms: 7776000000, config: {max.compaction.lag.ms: 9223372036854775807, segment.ms: 1000}",
	"order.*", "order.#",
	"  - {name: intern, password: intern-secret}\n", "",
	`  - {user: intern, vhost: /, configure: "", write: "", read: ".*"}`+"\n", "",
).Replace(shop)

func TestApplyMakesEveryEditOfAFile(t *testing.T) {
	n := start(t)
	n.run(1, "diff", shop, "create queue 'orders' in tenant '/'")
	n.run(0, "apply", shop, "applied")
	before := n.export()

	n.run(1, "diff "+pruneAll, editedShop,
		"retention_ms: 2592000000 -> 7776000000", "partitions: 2 -> 4",
		"config.segment.ms", "delete user 'intern'", `key "order.*"`)
	n.run(1, "apply "+pruneAll, editedShop, "risk:", "--yes")
	if got := n.export(); got != before {
		t.Errorf("export after a plan that was not confirmed:\ngot  %s\nwant %s", got, before)
	}

	n.run(0, "apply", editedShop, "not in the file: user 'intern'")
	n.API().Expect(t, http.StatusOK, "GET", "users/intern", nil)
	n.run(0, "apply --yes "+pruneAll, editedShop, "spared: user 'guest': it gives you your access")
	n.API().Expect(t, http.StatusNotFound, "GET", "users/intern", nil)
	if got := harness.Get[object](t, n.API(), "topics/%2F/telemetry"); got["retention_ms"] != 7776000000.0 ||
		got["partitions"] != 4.0 {
		t.Errorf("topic: got %v, want 90 days and 4 partitions", got)
	}
	if out := n.run(0, "diff", editedShop); out != "" {
		t.Errorf("diff after apply: got %q, want no output", out)
	}
}

func TestApplyChangesNothingIfOneChangeIsImpossible(t *testing.T) {
	n := start(t)
	n.run(0, "apply", shop)
	before := n.export()

	for want, edit := range map[string][2]string{
		"type of a queue cannot change": {"{name: orders, vhost: /}",
			"{name: orders, vhost: /, arguments: {x-queue-type: quorum}}"},
		"type of an exchange cannot change": {"type: topic", "type: fanout"},
		"can only increase":                 {"partitions: 2", "partitions: 1"},
		"no exchange 'typo'":                {"source: events", "source: typo"},
		`unknown field "retention"`:         {"retention_ms: 2592000000", "retention: 90d"},
		"contradicts the setting":           {"retention_ms: 2592000000", "retention_ms: 5, config: {retention.ms: 6}"},
	} {
		n.run(1, "apply --yes", strings.Replace(shop, edit[0], edit[1], 1)+"vhosts: [{name: new}]", want, "nothing was changed")
	}

	if got := n.export(); got != before {
		t.Errorf("export:\ngot  %s\nwant %s", got, before)
	}
}

func TestDiffExitsWithTwoOnTrouble(t *testing.T) {
	n := start(t)

	n.run(2, "diff", "queues: [", "YAML")
	n.run(2, "diff", `{"queues": [}`, "line 1")
	n.run(2, "diff", "queues: [{name: q, vhost: missing}]", "no tenant 'missing'")
	n.run(2, "diff --prune queues", shop, "never pruned")
	n.run(2, "diff --password wrong", shop)
	n.Stop()
	n.run(2, "diff", shop)
}

func TestConfirmationCoversOnlyThePlanThatWasShown(t *testing.T) {
	n := start(t)
	n.run(0, "apply", shop)
	plan := n.API().Must(t, "POST", "definitions-diff?prune=users", editedShop)
	_, confirmation, _ := strings.Cut(strings.TrimSuffix(strings.TrimSpace(plan), `"}`), `"confirmation":"`)
	apply := "definitions-apply?prune=users&confirmation=" + confirmation

	n.trivium("user create newcomer secret")
	n.API().Expect(t, http.StatusConflict, "POST", apply, editedShop)
	n.trivium("user delete newcomer")
	n.API().Expect(t, http.StatusOK, "POST", apply, editedShop)
}

func TestShovelKeepsItsSecretsAndStaysStopped(t *testing.T) {
	n := start(t)
	const file = `
queues: [{name: orders, vhost: /, paused: true}]
parameters:
  - {vhost: /, component: shovel, name: pull, stopped: true,
     value: {src-uri: "amqp://app:hunter2@elsewhere.invalid", src-queue: orders, dest-queue: orders}}`

	n.run(0, "apply --yes", file)
	edited := strings.NewReplacer("true", "false", "hunter2", "REDACTED", "src-queue",
		"src-prefetch-count: 5, src-queue").Replace(file)

	n.run(0, "apply", edited, "value.src-prefetch-count: + 5", "stays stopped", "stays paused")
	n.run(0, "diff", strings.Replace(edited, "REDACTED", "hunter2", 1))
	out := n.run(1, "diff", strings.Replace(edited, "REDACTED", "hunter3", 1), "value.src-uri: changes (secret)")

	if strings.Contains(out, "hunter") {
		t.Errorf("diff: got %s, want no password", out)
	}
	if got := n.export(); !strings.Contains(got, `"stopped":true`) || !strings.Contains(got, `"paused":true`) {
		t.Errorf("export: got %s, want a stopped shovel and a paused queue", got)
	}
}

func TestShovelsOwnQueueIsNoPartOfAFile(t *testing.T) {
	n := start(t)
	n.trivium("queue create target")
	empty := n.export()
	n.trivium("shovel set copy src-exchange=amq.topic src-exchange-key=old dest-queue=target")
	edited := strings.Replace(n.export(), `"old"`, `"new"`, 1)

	n.run(0, "apply --yes "+pruneAll, edited)
	n.run(0, "diff "+pruneAll, edited)
	n.trivium("shovel stop copy")
	publish(t, n.channel("/"), "amq.topic", "new", 2)
	n.run(1, "diff "+pruneAll, empty, "`trivium shovel delete copy --tenant=/`")
	n.run(1, "apply --yes "+pruneAll, empty, "spared: shovel 'copy' in tenant '/': it can have a backlog")
	n.trivium("shovel delete copy", "discarding 2 messages")
	n.run(0, "diff "+pruneAll, empty)

	if got := n.export(); got != empty {
		t.Errorf("export:\ngot  %s\nwant %s", got, empty)
	}
}

func TestPruneSparesAndNamesWhatIsNotTheFilesToDelete(t *testing.T) {
	n := start(t, "--access-anonymous-user", "visitor")
	n.run(0, "apply --yes", `
vhosts: [{name: other}]
roles:
  - {name: everywhere, permissions: [{vhost: "*", read: a}]}
  - {name: local, permissions: [{vhost: /, read: a}]}
users: [{name: visitor}, {name: shared}, {name: theirs}, {name: gone, roles: [local]}, {name: operator, tags: [administrator]}]
permissions: [{user: visitor, vhost: /}, {user: shared, vhost: /}, {user: shared, vhost: other}, {user: theirs, vhost: other}]
policies: [{vhost: other, name: theirs, pattern: a, definition: {max-length: 1}}]
topics: [{name: history, vhost: /}]
queues: [{name: kept, vhost: /}, {name: unlisted, vhost: /}, {name: empty, vhost: /}]
bindings:
  - {source: amq.fanout, vhost: /, destination: kept, destination_type: queue}
  - {source: amq.direct, vhost: /, destination: unlisted, destination_type: queue}
parameters:
  - {vhost: /, component: shovel, name: behind, stopped: true, value: {src-queue: unlisted, dest-queue: kept}}
  - {vhost: /, component: shovel, name: idle, stopped: true, value: {src-queue: empty, dest-queue: kept}}
  - {vhost: /, component: shovel, name: migrate.q, stopped: true, value: {src-queue: empty, dest-queue: kept}}`)
	publish(t, n.channel("/"), "", "unlisted", 3)

	out := n.run(1, "apply --yes "+pruneAll, "queues: [{name: kept, vhost: /}]",
		"`trivium user delete operator`", "`trivium role delete everywhere`", "`trivium shovel delete behind --tenant=/`", "spared: 4)",
		"delete user 'gone'", "delete role 'local'", "`trivium shovel delete idle --tenant=/`",
		"delete binding 'amq.fanout", "delete permission 'shared' in tenant '/'",
		"spared: queue 'unlisted'", "spared: topic 'history'", "spared: binding 'amq.direct", "spared: permission 'guest'",
		"spared: user 'visitor': the node's configuration", "spared: user 'shared': it has rights in tenant 'other'",
		"spared: user 'theirs'", "spared: user 'operator'", "spared: role 'everywhere'",
		"spared: shovel 'behind' in tenant '/': it can have a backlog", "spared: shovel 'migrate.q'")

	if strings.Contains(out, "in tenant 'other'\n") {
		t.Errorf("plan: got %s, want no change in the other tenant", out)
	}

	for _, path := range []string{
		"policies/other/theirs",
		"permissions/other/shared",
		"users/visitor",
		"parameters/shovel/%2F/behind",
	} {
		n.API().Expect(t, http.StatusOK, "GET", path, nil)
	}
}

func TestApplyToOneTenantTouchesNothingElse(t *testing.T) {
	n := start(t)
	n.run(0, "apply", shop)
	n.trivium("tenant create staging")
	const file = `
vhosts: [{name: staging, description: Staging}, {name: new}]
users: [{name: app, tags: [administrator]}]
queues: [{name: staged, vhost: staging}, {name: live, vhost: /}]`

	out := n.run(0, "apply --tenant staging --prune policies,bindings",
		file, "create queue 'staged'", "description", "section 'users'")

	if strings.Contains(out, "orders") || strings.Contains(out, "live") ||
		strings.Contains(out, "'new'") || strings.Contains(out, "'app'") {
		t.Errorf("plan: got %s, want only objects of the tenant staging", out)
	}
	n.run(0, "diff", shop)
	n.run(1, "apply --yes --tenant staging --prune bindings", shop, "name other tenants")
	n.run(1, "apply --yes --tenant staging --prune users", file, "no users to prune")
}

func TestExportInEitherFormatHasNoDifference(t *testing.T) {
	n := start(t)
	n.run(0, "apply", shop)
	n.trivium("topic alter telemetry --retention 1d")

	for _, c := range []struct{ name, flags, line string }{
		{"all.json", "", "\n  \"queues\": [\n"},
		{"all.yaml", "", "\nqueues:\n"},
		{"tenant.yml", " --tenant /", "\nqueues:\n"},
	} {
		path := filepath.Join(t.TempDir(), c.name)
		harness.ExpectOutput(t, 0, append(strings.Fields("definitions export --url http://"+n.HTTP+c.flags), path))
		text, err := os.ReadFile(path)
		harness.Must(t, err)

		out := n.run(0, "diff"+c.flags, string(text)) + n.run(0, "import"+c.flags, string(text))
		onlyConfirms := strings.HasPrefix(out, "Imported the definitions") && strings.Count(out, "\n") == 1
		if !onlyConfirms || !strings.Contains(string(text), c.line) {
			t.Errorf("%s: got the output %q for\n%s\nwant no difference, and the line %q", c.name, out, text, c.line)
		}
	}
}

func TestImportNamesEachDifferenceThatItLeaves(t *testing.T) {
	n := start(t)
	n.run(0, "import", shop)
	edited := strings.Replace(editedShop, "type: topic", "type: fanout", 1)
	want := []string{
		"topic 'telemetry'",
		"retention_ms: 2592000000 -> 7776000000",
		"exchange 'events'",
		`key "order.*"`,
		"user 'intern'",
	}

	n.run(0, "import --dry-run", edited, want...)
	n.run(0, "import", edited, want...)

	if got := n.API().Expect(t, http.StatusOK, "POST", "definitions",
		edited); !strings.Contains(got, "partitions: 2 -\\u003e 4") {
		t.Errorf("response: got %s, want a warning of the partitions", got)
	}
	wait.For(t, "the log has the warning", func() bool { return strings.Contains(n.Output(), "7776000000") })
}

func TestImportWarnsOfUnknownFieldsUnlessARuleHasThem(t *testing.T) {
	n := start(t)

	n.run(0, "import", `{"topics": [{"name": "telemetry", "vhost": "/", "retention": "90d"}]}`, `unknown field "retention"`)
	n.run(0, "import", "\uFEFF"+`{"queues": [{"name": "q", "vhost": "/", "newer": 1}], "future": []}`,
		`unknown field "newer"`, "section 'future'")
	n.run(1, "import", `roles: [{name: r, permissions: [{vhost: /, write: ".*", topic: []}]}]`, `unknown field "topic"`)

	n.API().Expect(t, http.StatusOK, "GET", "topics/%2F/telemetry", nil)
	n.API().Expect(t, http.StatusNotFound, "GET", "roles/r", nil)
}

func TestStatusShowsWhatTheDefinitionsFileLeavesUntilItIsApplied(t *testing.T) {
	path := writeFile(t, shop)
	n := start(t, "--definitions-file", path)
	awaitProblem(t, n.API(), "")
	n.Stop()
	harness.Must(t, os.WriteFile(path, []byte(editedShop), 0o600))

	n.Run()

	awaitProblem(t, n.API(), "retention_ms: 2592000000 -> 7776000000")
	n.run(0, "apply", editedShop)
	awaitProblem(t, n.API(), `key "order.*"`)
	n.run(0, "apply --yes --prune bindings", editedShop)
	awaitProblem(t, n.API(), "")
}
