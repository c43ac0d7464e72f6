package definitions

import (
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

func TestRevertTakesAGrantBack(t *testing.T) {
	n := start(t)
	const file = "roles: [{name: oncall, tags: [administrator]}]\nusers: [{name: bob, GRANT}]"
	original := strings.Replace(file, "GRANT", "", 1)
	n.run(0, "apply", original)
	exported := n.export()

	for _, grant := range []string{"tags: [administrator]", "roles: [oncall]"} {
		granted := strings.Replace(file, "GRANT", grant, 1)
		n.run(1, "apply", granted, "risk: it gives a tag or a role")
		n.run(0, "apply --yes", granted)
		n.run(1, "diff", exported, "update user 'bob'")

		n.run(0, "apply --yes", original)

		if got := n.export(); got != exported {
			t.Errorf("export after reverting %s:\ngot  %s\nwant %s", grant, got, exported)
		}
	}
}

func TestRemovedAdministratorGoesUnlessAnotherTenantIsUsed(t *testing.T) {
	n := start(t)
	const without = "vhosts: [{name: prod}]\n"
	const with = without + "users: [{name: ann, tags: [administrator]}]"
	n.run(0, "apply", with)
	n.run(0, "apply --yes "+pruneAll, without, "delete user 'ann'")

	n.trivium("queue create theirs")
	n.run(0, "apply "+pruneAll, with)
	n.run(1, "diff "+pruneAll, without, "`trivium user delete ann`")
	n.run(0, "diff --prune policies", without)
}

func TestApplyKeepsTheLastAdministrator(t *testing.T) {
	n := start(t)
	const byRole = "users: [{name: guest, roles: [boss]}]\nroles: [{name: boss, tags: [administrator]}]"

	n.run(1, "apply --yes", "users: [{name: guest}]", "the last administrator")
	n.run(1, "apply --yes", "users: [{name: guest}, {name: no-password, tags: [administrator]}]", "the last administrator")
	n.run(0, "apply --yes", byRole)
	n.run(1, "apply --yes", "roles: [{name: boss}]", "the last administrator")
	n.run(0, "diff", byRole)
}

func TestPruneSparesRolesWithHoldersAndRoutes(t *testing.T) {
	slow.Skip(t)
	n := start(t)
	const file = `
roles: [{name: old, permissions: [{vhost: /, write: a}]}]
topics: [{vhost: /, name: commands}]
queues: [{vhost: /, name: out, arguments: {x-max-length: 5, x-overflow: reject-publish}}]
bindings: [{vhost: /, source: amq.fanout, destination: out, destination_type: queue}]
routes: [{vhost: /, name: old, topic: commands, template: key, exchange: amq.fanout, user: guest}]`
	n.run(0, "apply", file+"\nusers: [{name: pump1, roles: [old]}]")
	publish(t, n.channel("/"), "", "commands", 20)
	wait.Equal(t, "the lag", 15, func() int { return harness.Get[struct{ Lag int }](t, n.API(), "routes/%2F/old").Lag })
	renamed := strings.ReplaceAll(file, "old", "new")

	n.run(1, "apply --yes --prune roles,routes", renamed,
		"applied", "'pump1'", "`trivium role delete old`", "the same source as route 'new'", "`trivium route delete old --tenant=/`")

	n.trivium("route delete old")
	n.run(0, "apply --yes "+pruneAll, renamed, "delete user 'pump1'", "delete role 'old'")
}

func TestPlanWarnsLikeTheCommands(t *testing.T) {
	n := start(t)
	n.trivium("user create kafka secret")

	out := n.run(1, "diff", `
vhosts: [{name: new}]
users: [{name: app, tags: [admin]}, {name: kafka, password_hash: c2FsdL7ekDhtRQzqi3e4IviIcGXk5avxMsL53M/Mf71Mul41}]
roles: [{name: unused, permissions: [{vhost: nwe, read: "a.#"}]}]
revoked_identities: [{name: "ext:nowhere:pump"}]
permissions: [{vhost: new, user: app, read: ".*", write: "orders*"}]
acls:
  - {vhost: new, user: app, rules: [{effect: deny, access: read, resource: queue, name: "pay.*"},
      {effect: deny, access: read, resource: queue, name: pay.eu}, {effect: allow, access: read, resource: queue, name: pay.eu}]}
mqtt_permissions:
  - {vhost: new, user: app, rules: [{effect: allow, access: read, filter: "dev/#"}]}
  - {vhost: new, user: typo, rules: [{effect: allow, access: read, filter: "dev/%u"}]}
queues: [{vhost: new, name: pay.eu}]
bindings: [{vhost: new, source: amq.topic, destination: pay.eu, destination_type: queue, routing_key: "dev/*"}]
policies:
  - {vhost: new, name: retries, pattern: ^pay, definition: {delivery-limit: 3}}
  - {vhost: new, name: limit, pattern: ^pay, definition: {max-length: 3}}
  - {vhost: new, name: idle, pattern: ^none, definition: {max-length: 3}}
routes: [{vhost: new, name: r, topic: pay.eu, template: a, user: kafka}]
parameters: [{vhost: new, component: shovel, name: s, user: kafka, value: {src-queue: a, dest-queue: b}}]`,
		"unknown tag 'admin'", "SCRAM logins end", "no tenant 'nwe'", "no user has the role 'unused'", "# and + are no wildcards",
		"no authenticator 'nowhere'", "* repeats the character", "'pay.*' is taken literally", "matches 1 queue (pay.eu)",
		"overrides it", "already allows this", "no user typo yet", "placeholders are {username}", "Did you mean 'dev/+'",
		"passes over 1 classic queue", "'limit' applies to 1 queue (pay.eu)", "'idle' matches no",
		"route 'r' in tenant 'new': will not work", "shovel 's' in tenant 'new': will not work")

	if strings.Contains(out, "no user app") || strings.Contains(out, "no tenant 'new'") {
		t.Errorf("plan: got %s, want no warning that an object of the file is missing", out)
	}
	n.run(1, "apply", "queues: [{vhost: /, name: jobs, type: qourum}]", `unknown type "qourum"`)
	n.run(1, "apply", `{"queues": [{"vhost": "/", "name": "a"}], "queues": []}`, "duplicate section")
	n.run(1, "apply", "group_configs: [{vhost: /, name: g, config: {share.delivery.count.limit: 0}}]", "from 1 to")
}

func TestPlanNamesTheBindingThatStops(t *testing.T) {
	n := start(t)
	const rules = `mqtt_permissions: [{vhost: /, user: app, rules: [{effect: allow, access: read, filter: "dev/#"}]}]`
	n.run(0, "apply", rules+`
users: [{name: app}]
queues: [{vhost: /, name: jobs}]
bindings: [{vhost: /, source: amq.topic, destination: jobs, destination_type: queue, routing_key: "dev/#", user: app, by_rule: true}]`)

	n.run(1, "diff", strings.Replace(rules, "dev", "site", 1), "binding 'dev/# -> jobs' in tenant '/': stops")
}

func TestShovelOfANewTenantBelongsToTheOperator(t *testing.T) {
	n := start(t)
	const file = `
vhosts: [{name: prod}]
queues: [{vhost: prod, name: in}, {vhost: prod, name: out}]
permissions: [{vhost: prod, user: guest, configure: ".*", write: ".*", read: ^out$}]
parameters: [{vhost: prod, component: shovel, name: copy, value: {src-queue: in, dest-queue: out}}]`

	n.run(1, "apply", file, "belongs to the operator", "--yes")
	n.run(0, "apply --yes", file)

	ch := n.channel("prod")
	publish(t, ch, "", "in", 1)
	wait.Equal(t, "the moved messages", 1, func() int { return length(t, ch, "out") })
}

func TestExportHasTheSettingsOfAQueuesLog(t *testing.T) {
	n := start(t)
	n.trivium("queue create readings --type quorum")
	n.trivium("topic alter readings --retention 30d")

	for _, command := range []string{"apply", "import"} {
		rebuilt := node{harness.Start(t), t}
		rebuilt.run(0, command, n.export())

		got := harness.Get[object](t, rebuilt.API(), "topics/%2F/readings")["retention_ms"]
		if got != 2592000000.0 || !strings.Contains(rebuilt.export(), `"topics":[]`) {
			t.Errorf("after %s: got the retention %v and %s, want 30 days and no created topic", command, got, rebuilt.export())
		}
	}
}

func TestWebhookKeepsAnOmittedSecretAndOwner(t *testing.T) {
	n := start(t)
	const hook = `parameters: [{vhost: /, component: shovel, name: hook, value: {src-queue: jobs, dest-uri: "http://hook.invalid/"`
	const secret = ", dest-secret: whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw"
	n.run(0, "apply", hook+secret+"}, user: guest}]")

	n.run(0, "apply", hook+", dest-concurrency: 2}}]", "keeps the omitted dest-secret")

	n.run(0, "diff", hook+secret+", dest-concurrency: 2}, user: guest}]")
	n.run(0, "apply --yes", hook+`, dest-secret: ""}}]`, "value.dest-secret")
	n.run(0, "diff", hook+`, dest-secret: ""}}]`)
}

func TestPlanAndCommandWarnOfTheSameIdleRulesOfARole(t *testing.T) {
	n := start(t)
	const file = `
roles: [{name: r, permissions: [{vhost: /, read: ".*", mqtt: [MQTT],
  acls: [{effect: deny, access: read, resource: queue, name: pay}, ACLS]}]}]`
	n.run(0, "apply", strings.NewReplacer("MQTT", "", "ACLS", "").Replace(file))

	plan := n.run(1, "diff", strings.NewReplacer(
		"MQTT",
		"{effect: allow, access: read, filter: dev}",
		"ACLS",
		"{effect: allow, access: read, resource: queue, name: pay}, {effect: allow, access: readwrite, resource: queue, name: jobs}",
	).Replace(file), "already allows this", "overrides it", "--others")
	commands := n.trivium("rule allow --role r read mqtt dev", "already allows this", "--others") +
		n.trivium("rule allow --role r read queue pay", "overrides it") +
		n.trivium("rule allow --role r readwrite queue jobs")

	for _, out := range []string{plan, commands} {
		if strings.Count(out, "adds nothing") != 2 {
			t.Errorf("output: got %s, want one warning each for dev and pay, and none for jobs", out)
		}
	}
}

func TestPlanAppliesOnlyAdministratorsPoliciesToTheQueueOfAShovel(t *testing.T) {
	n := start(t)
	n.run(0, "apply --yes", `
users: [{name: app, tags: [policymaker]}]
parameters: [{vhost: /, component: shovel, name: hook,
  value: {src-exchange: amq.topic, src-exchange-key: a, dest-uri: "http://hook.invalid/"}}]`)
	wait.Equal(t, "the number of queues", 1, func() int { return len(harness.Get[[]object](t, n.API(), "queues")) })
	const policy = `policies: [{vhost: /, name: p, pattern: ".*", definition: {max-length: 1}`

	n.run(1, "diff", policy+"}]", "applies to 1 queue", "risk: it can discard messages")
	n.run(1, "diff", policy+", user: app}]", "matches no queue")
}

func TestExportHasTheSettingsOfALogWithoutADeclaredQueue(t *testing.T) {
	n := start(t)
	publish(t, n.channel("/"), "", "readings", 1)
	n.trivium("topic alter readings --config retention.ms=2592000000")
	exported := n.export()
	n.run(0, "diff", exported)

	rebuilt := node{harness.Start(t), t}
	rebuilt.run(0, "apply", exported)

	rebuilt.run(0, "diff", exported)
	if got := harness.Get[object](t, rebuilt.API(), "topics/%2F/readings")["retention_ms"]; got != 2592000000.0 {
		t.Errorf("retention on a new node: got %v, want 30 days", got)
	}
}
