package definitions

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/broker/brokertest"
	"github.com/trivium-mq/trivium/kernel/rules/auth"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/protocols/admin/match"
	"github.com/trivium-mq/trivium/protocols/bridge"
	"github.com/trivium-mq/trivium/protocols/bridge/remote"
)

func TestMain(m *testing.M) { brokertest.Main(m) }

// installation has one object in each section. The hash is that of the password "secret".
const installation = `
vhosts: [{name: shop}]
roles: [{name: reader, permissions: [{vhost: shop, read: ".*"}]}]
users:
  - {name: app, password_hash: "c2FsdL7ekDhtRQzqi3e4IviIcGXk5avxMsL53M/Mf71Mul41", tags: []}
  - {name: other}
revoked_identities: [{name: "ext:ca:pump"}]
permissions: [{user: app, vhost: shop, configure: a, write: a, read: a}]
topic_permissions: [{user: app, vhost: shop, exchange: events, write: a, read: a}]
mqtt_permissions: [{user: app, vhost: shop, rules: [{effect: allow, access: read, filter: a}]}]
acls: [{user: app, vhost: shop, rules: [{effect: allow, access: readwrite, resource: queue, name: a}]}]
quotas: [{vhost: shop, limits: {max-connections: 5}}]
parameters: [{vhost: shop, component: operator_policy, name: cap, value: {pattern: a, definition: {max-length: 9}}, user: app}]
policies: [{vhost: shop, name: ttl, pattern: a, definition: {message-ttl: 9}, user: app}]
trivium_policies: [{vhost: shop, name: replay, pattern: a, definition: {retention-age: 9}, user: app}]
topics: [{vhost: shop, name: telemetry}]
group_configs: [{vhost: shop, name: workers, config: {share.delivery.count.limit: 3}}]
queues: [{vhost: shop, name: orders, user: app}]
exchanges: [{vhost: shop, name: events, type: topic}]
exchange_logs: [{vhost: shop, exchange: events, topic: telemetry, user: app}]
bindings: [{vhost: shop, source: events, destination: orders, destination_type: queue, user: app}]
topic_bindings: [{vhost: shop, source: events, destination: telemetry, destination_type: queue, user: app}]
routes: [{vhost: shop, name: commands, topic: telemetry, template: a, user: app}]
`

func openCluster(t testing.TB) *Cluster {
	t.Helper()
	bridges := bridge.New(bridge.Config{Remote: remote.Dialer{}})
	b := brokertest.Open(t, t.TempDir(), func(cfg *broker.Config) { cfg.Bridges = bridges })
	return &Cluster{Broker: b, Shovels: bridges.Shovels, CheckGroupConfig: func(kernel.ConfigChange) error { return nil }}
}

// nothingStored implements match.Stored. Only the logs whose names begin with "large" have records.
type nothingStored struct{}

func (nothingStored) KafkaNames(context.Context, string, kernel.ResourceType) ([]string, error) {
	return nil, nil
}

func (nothingStored) RetainedTopics(context.Context, string, string, func(string) bool) error {
	return nil
}

func (nothingStored) Exceeds(t *kernel.Topic, _ int64) bool {
	return strings.HasPrefix(t.Name, "large")
}

func (nothingStored) Activity(string) (match.Activity, error) { return match.Activity{}, nil }

func connectTo(b *Cluster) func(string) (*broker.Conn, error) {
	return func(vhost string) (*broker.Conn, error) {
		return b.Operate(kernel.Identity{Tenant: vhost}, kernel.ConnectionInfo{Protocol: protocol, Request: true})
	}
}

func compareText(t testing.TB, b *Cluster, text string, prune ...string) *Changes {
	t.Helper()
	f, err := parseFile([]byte(text))
	brokertest.Must(t, err)

	changes, err := Compare(t.Context(), b, f, Options{
		Prune:  prune,
		Stored: nothingStored{},
		Caller: kernel.Identity{User: auth.DefaultUser},
	})
	brokertest.Must(t, err)
	return changes
}

// applyText applies a file, and checks that the cluster then does not differ from it.
func applyText(t testing.TB, b *Cluster, text string, prune ...string) {
	t.Helper()
	brokertest.Must(t, compareText(t, b, text, prune...).Apply(t.Context(), Importer{Connect: connectTo(b)}))

	if left := compareText(t, b, text, prune...); len(left.Changes)+len(left.Problems) > 0 {
		t.Fatalf("comparison after applying: got %s, want no changes", jsonText(left.DefinitionsComparison))
	}
}

// otherValues has a value for each field that differs from the one in installation, by name or by section and name.
var otherValues = map[string]string{
	"name":               `"renamed"`,
	"vhost":              `"/"`,
	"user":               `"other"`,
	"description":        `"text"`,
	"tags":               `["management"]`,
	"users.limits":       `{"max-connections":7}`,
	"limits":             `{"max-queues":70}`,
	"metadata":           `{"default_queue_type":"quorum"}`,
	"default_queue_type": `"quorum"`,
	"tracing":            `true`,
	"password":           `"new"`,
	"password_hash":      `""`,
	"hashing_algorithm":  `"rabbit_password_hashing_md5"`,
	"roles":              `["reader"]`,
	"permissions":        `[]`,
	"configure":          `"b"`,
	"write":              `"b"`,
	"read":               `"b"`,
	"exchange":           `"amq.topic"`,
	"rules":              `[]`,
	"each_user":          `true`,
	"component":          `"shovel"`,
	"value":              `{"priority":3}`,
	"operator":           `true`,
	"pattern":            `"b"`,
	"apply-to":           `"queues"`,
	"definition":         `{"max-length":1}`,
	"priority":           `3`,
	"partitions":         `3`,
	"retention_ms":       `0`,
	"retention_bytes":    `1000`,
	"config":             `{"cleanup.policy":"compact"}`,
	"topic_config":       `{"retention.ms":5}`,
	"queues.type":        `"quorum"`,
	"type":               `"fanout"`,
	"paused":             `true`,
	"durable":            `false`,
	"auto_delete":        `true`,
	"exclusive":          `true`,
	"arguments":          `{"x-max-length":0}`,
	"internal":           `true`,
	"topic":              `"orders"`,
	"source":             `"amq.topic"`,
	"destination":        `"other"`,
	"destination_type":   `"exchange"`,
	"routing_key":        `"b"`,
	"template":           `"b"`,
	"qos":                `0`,
	"retain":             `true`,
	"dead_letter":        `"orders"`,
	"orphaned":           `true`,
	"kept_permissions":   `[{"vhost":"*","read":"a"}]`,
	"grant":              `{"tenants":["shop"]}`,
	"by_rule":            `true`,
}

// notCompared says why a field alone makes no difference in the first object of its section.
var notCompared = map[string]string{
	"users.keep_password":      "an omitted password stays anyway",
	"users.keep_tags":          "it only keeps the tags",
	"users.bcrypt_hash":        "password_hash takes precedence; see TestPasswordIsComparedInEveryForm",
	"users.mosquitto_hash":     "as bcrypt_hash",
	"users.scram_keys":         "they count only with their checksum; see TestPasswordIsComparedInEveryForm",
	"users.scram_checksum":     "as scram_keys",
	"topics.implicit":          "it has no effect on a created topic",
	"parameters.stopped":       "only a shovel has it",
	"parameters.by_rule":       "only queues and bindings have it",
	"policies.by_rule":         "only queues and bindings have it",
	"trivium_policies.by_rule": "only queues and bindings have it",
}

// A new section or field fails this test until a change of it is a difference.
func TestEveryFieldOfAFileIsCompared(t *testing.T) {
	b := openCluster(t)
	applyText(t, b, installation)
	text, err := ToJSON([]byte(installation))
	brokertest.Must(t, err)

	for section := range fieldsOf(reflect.TypeFor[File]()) {
		if !slices.Contains(objectSections, section) && !slices.Contains(otherSections, section) {
			t.Errorf("section %s: got no entry in objectSections, want one", section)
		}
	}

	for _, section := range objectSections {
		for field := range fieldsOf(field(&File{}, section).Type().Elem()) {
			path := section + "." + field
			value, ok := otherValues[path]
			if !ok {
				value, ok = otherValues[field]
			}
			if notCompared[path] != "" {
				continue
			}

			if !ok {
				t.Errorf("%s: got no entry in otherValues or notCompared, want one", path)
				continue
			}

			var file map[string][]map[string]json.RawMessage
			brokertest.Must(t, json.Unmarshal(text, &file))
			file[section][0][field] = json.RawMessage(value)

			if got := compareText(t, b, jsonText(file)); len(got.Changes) == 0 {
				t.Errorf("%s = %s: got %s, want a change", path, value, jsonText(got.DefinitionsComparison))
			}
		}
	}
}

func exportText(b *Cluster, tenant string) string {
	file := map[string][]any{}
	for _, section := range Export(b, tenant) {
		section.Each(func(v any) { file[section.Name] = append(file[section.Name], v) })
	}
	return jsonText(file)
}

// An exported field that no reader knows would be a warning.
func TestExportHasNoDifferenceAndNoUnknownField(t *testing.T) {
	b := openCluster(t)
	applyText(t, b, installation)
	brokertest.Must(t, b.DropUser(t.Context(), "app")) // its objects are then orphans

	got := compareText(t, b, exportText(b, ""), PruneKinds...)

	if len(got.Changes)+len(got.Problems)+len(got.Warnings)+len(got.Unlisted) > 0 {
		t.Errorf("comparison with the export: got %s, want an empty one", jsonText(got.DefinitionsComparison))
	}
	applyText(t, openCluster(t), exportText(b, ""))
}

func TestOmittedFieldsGetTheirDefaults(t *testing.T) {
	b := openCluster(t)
	applyText(t, b, installation)
	before := exportText(b, "")
	applyText(t, b, `
vhosts: [{name: shop, description: Shop, tags: [a], default_queue_type: quorum, limits: {max-queues: 50}}]
users: [{name: other, tags: [administrator], roles: [reader], limits: {max-connections: 1}}]
roles: [{name: reader, description: Reads, tags: [monitoring]}]
quotas: [{vhost: shop, each_user: true, limits: {`+kernel.QuotaMessageRate+`: 100}}]
policies: [{vhost: shop, name: ttl, pattern: a, definition: {message-ttl: 9}, priority: 4, apply-to: queues}]
topics: [{vhost: shop, name: telemetry, retention_ms: 1000, retention_bytes: 9000, config: {cleanup.policy: "compact,delete"}}]
queues: [{vhost: shop, name: orders, topic_config: {retention.ms: 1000, max.message.bytes: 500}}]
group_configs: [{vhost: shop, name: workers, config: {share.auto.offset.reset: earliest}}]
routes: [{vhost: shop, name: commands, topic: telemetry, template: a, qos: 0, retain: true}]`)

	applyText(t, b, installation)

	if got := exportText(b, ""); got != before {
		t.Errorf("export after the revert:\ngot  %s\nwant %s", got, before)
	}
	if got, _ := b.Status.Topic("shop", kernel.Plain, "orders"); got.Retention != kernel.RetainDay {
		t.Errorf("retention of the queue: got %+v, want %+v", got.Retention, kernel.RetainDay)
	}
}

func TestSecretsOwnersPausesPartitionsAndTypesStay(t *testing.T) {
	b := openCluster(t)
	applyText(t, b, installation)
	applyText(t, b, `
topics: [{vhost: shop, name: telemetry, partitions: 3}]
queues: [{vhost: shop, name: jobs, type: quorum, paused: true, user: app}]`)

	got := compareText(t, b, `
vhosts: [{name: /}] # shop is only mentioned, and keeps its quotas
users: [{name: app}]
topics: [{vhost: shop, name: telemetry}]
queues: [{vhost: shop, name: jobs}]
exchanges: [{vhost: shop, name: amq.topic}]
routes: [{vhost: shop, name: commands, topic: telemetry, template: a}]`)

	if len(got.Changes)+len(got.Problems) > 0 {
		t.Errorf("comparison: got %s, want no changes", jsonText(got.DefinitionsComparison))
	}
}

func TestOmissionThatWouldDiscardIsRefusedWithTheLineToAdd(t *testing.T) {
	const (
		topic    = `topics: [{vhost: /, name: NAME, LINE}]`
		queue    = `queues: [{vhost: /, name: NAME, LINE}]`
		policies = "queues: [{vhost: /, name: NAME}]\npolicies:\n- {vhost: /, name: z-NAME, pattern: NAME$, "
	)
	b := openCluster(t)

	for i, c := range []struct{ file, line string }{
		{topic, "retention_ms: 2592000000"},
		{topic, "retention_ms: -1"},
		{topic, `config: {"cleanup.policy":"compact"}`},
		{queue, `topic_config: {"retention.ms":"2592000000"}`},
		{queue, `topic_config: {"retention.bytes":"5000000000"}`},
		{queue, `topic_config: {"cleanup.policy":"compact"}`},
		{queue, `arguments: {"x-max-length":5}`},
		{policies + "definition: {max-length: 1, LINE}}", `overflow: "reject-publish"`},
		{policies + "definition: {max-length: 1}, LINE}", `apply-to: "quorum_queues"`},
		{policies + "definition: {max-length: 1, LINE}}", "retention-age: 2592000000"},
		{policies + "definition: {max-length: 9}, LINE}\n- {vhost: /, name: NAME, pattern: NAME$, priority: 1, definition: {max-length: 1}}", "priority: 5"},
	} {
		file := strings.ReplaceAll(c.file, "NAME", fmt.Sprint("log", i))
		applyText(t, b, strings.Replace(file, "LINE", c.line, 1))

		err := compareText(t, b, strings.Replace(file, "LINE", "", 1)).Refusal()

		if err == nil || !strings.Contains(err.Error(), "add `"+c.line+"`") {
			t.Errorf("%s without %s: got %v, want a refusal with that line", file, c.line, err)
		}
	}
}

// Each pair of files gives the queue the same retention and no low limit, by different means.
func TestNoCommitOfApplyKeepsLessThanBothStates(t *testing.T) {
	const (
		bySetting = `queues: [{vhost: /, name: orders, topic_config: {retention.ms: 2592000000}}]
policies: [{vhost: /, name: large, pattern: mail, priority: 5, definition: {max-length: 1000}}]`
		byPolicy = `queues: [{vhost: /, name: orders}]
policies:
- {vhost: /, name: default, pattern: ".*", definition: {max-length: 10}}
- {vhost: /, name: large, pattern: orders, priority: 5, definition: {max-length: 1000, retention-age: 2592000000}}`
	)
	b := openCluster(t)
	applyText(t, b, bySetting)

	defer b.View.Watch(func(_, after *catalog.State, changes []catalog.Op) {
		topic, g := metacache.Lookup(after, kernel.QueueAddress("/", "orders"))
		age, limits := b.View.Retention(topic).Millis(), b.View.Limits(topic, g)
		if age != 2592000000 || (limits != nil && limits.MaxLength == 10) {
			t.Errorf("after %+v: got the retention %d and the limits %+v, want 30 days and no length of 10", changes, age, limits)
		}
	})()
	applyText(t, b, byPolicy, "policies")
	applyText(t, b, bySetting, "policies")
}

func TestDefaultSizeLimitDoesNotReturnToALargerLog(t *testing.T) {
	b := openCluster(t)
	applyText(t, b, `queues: [{vhost: /, name: large, topic_config: {retention.ms: 3600000}}]`)

	err := compareText(t, b, `queues: [{vhost: /, name: large}]`).Refusal()

	if err == nil || !strings.Contains(err.Error(), `"retention.bytes":"-1"`) {
		t.Errorf("omitting a short retention: got %v, want a refusal that names retention.bytes", err)
	}
}

func TestTopicKeepsItsRetentionBesideANewStream(t *testing.T) {
	applyText(t, openCluster(t), `
topics: [{vhost: /, name: short, retention_ms: 1000}, {vhost: /, name: unlimited}]
queues: [{vhost: /, name: short, type: stream}, {vhost: /, name: unlimited, type: stream}]`)
}

func TestExportHidesOwnPolicyKeysFromRabbitMQ(t *testing.T) {
	b := openCluster(t)
	applyText(t, b, `policies: [{vhost: /, name: p, pattern: a, definition: {max-length: 1, order-by: key, data-group: 1,
  delayed-retry-type: all, delayed-retry-min: 1, delayed-retry-max: 2, delayed-retry-multiplier: 2}}]`)

	f, err := parseFile([]byte(exportText(b, "")))
	brokertest.Must(t, err)

	if got := jsonText(f.Policies[0].Definition); got != `{"max-length":1}` || len(*f.OwnPolicies[0].Definition) != 7 {
		t.Errorf("export: got %s and %s, want max-length in policies and all keys in trivium_policies", got, jsonText(f.OwnPolicies))
	}
}

func TestPasswordIsComparedInEveryForm(t *testing.T) {
	b := openCluster(t)
	applyText(t, b, `users: [{name: app, password: first-secret}]`)
	first := exportText(b, "") // it has a bcrypt hash and SCRAM keys
	applyText(t, b, `users: [{name: app, password: second-secret}]`)

	for _, text := range []string{
		first,
		`users: [{name: app, password: first-secret}]`,
		`users: [{name: app, password_hash: ""}]`,
	} {
		got := compareText(t, b, text)

		shown := jsonText(got.DefinitionsComparison)
		if len(got.Changes) != 1 || got.Changes[0].Summary() != "password: changes (secret)" ||
			strings.Contains(shown, "-secret") {
			t.Errorf("comparison with %.60s: got %s, want a password that changes and is not shown", text, shown)
		}
	}
	applyText(t, b, first)
}

// The user moves from a role with a denial to its own denial, and from a narrow right to a broad one.
func TestNoInterruptionOfApplyLiftsARestrictionThatBothStatesHave(t *testing.T) {
	const (
		before = `
roles: [{name: old, permissions: [{vhost: /, read: "^pay", acls: [{effect: deny, access: read, resource: queue, name: payroll}]}]}]
users: [{name: app, roles: [old]}]
acls: [{user: app, vhost: /, rules: []}]
permissions: [{user: app, vhost: /, configure: "", write: "", read: "^payments$"}]`
		after = `
roles: [{name: new, permissions: [{vhost: /, read: ".*"}]}]
users: [{name: app, roles: [new]}]
acls: [{user: app, vhost: /, rules: [{effect: deny, access: read, resource: queue, name: payroll}]}]`
	)

	b := openCluster(t)
	mayRead := func(queue string) bool {
		tenant, _ := b.View.Tenant("/")
		return b.Topology.Probe(tenant, kernel.Identity{User: "app", Tenant: "/"}, "", false).MayDo(kernel.OpRead, "queue", queue)
	}

	for _, files := range [][2]string{{before, after}, {after, before}} {
		for commits, err := 1, context.Canceled; err != nil; commits++ {
			applyText(t, b, files[0], PruneKinds...)
			ctx, interrupt := context.WithCancel(t.Context())
			left := commits
			err = compareText(t, b, files[1], PruneKinds...).Apply(ctx, Importer{
				Progress: func(int64, int64) {
					if mayRead("payroll") || !mayRead("payments") {
						t.Errorf("after %d commits: got reading payroll %t and payments %t, want false and true",
							commits-left, mayRead("payroll"), mayRead("payments"))
					}
					left--
					if left == 0 {
						interrupt()
					}
				},
			})

			if err != nil && ctx.Err() == nil {
				t.Fatalf("Apply: got %v, want no error before the interruption", err)
			}
			interrupt()
			applyText(t, b, files[1], PruneKinds...)
		}
	}
}

func TestCostlyYAMLIsRefusedBriefly(t *testing.T) {
	var manyKeys strings.Builder
	for i := range 5000 {
		fmt.Fprintf(&manyKeys, "k%d: 1\n", i)
	}

	for text, want := range map[string]string{
		"queues:\n" + strings.Repeat("  name: q\n  vhost: /\n", 2000): `line 4: mapping key "name" already defined at line 2`,
		"queues: [{" + strings.Repeat("[]: 1, ", 2000) + "}]":         "already defined",
		manyKeys.String(): "line 1001: a mapping can have at most 1000 keys",
		"queues: &a [*a]": "line 1: the alias *a is a part of its own value",
	} {
		_, err := ToJSON([]byte(text))

		if err == nil || !strings.Contains(err.Error(), want) || len(err.Error()) > 200 {
			t.Errorf("ToJSON(%.50q): got %.300v, want only %s", text, err, want)
		}
	}
}

func TestYAMLBecomesTheJSONThatItsAuthorMeans(t *testing.T) {
	for text, want := range map[string]string{
		"\uFEFFqueues: [{name: 2026-01-31}]":                  `{"queues":[{"name":"2026-01-31"}]}`,
		"a: &base {x: 1}\nb: {<<: *base, 2: off}":             `{"a":{"x":1},"b":{"2":"off","x":1}}`,
		"a: {routing_key: <<}":                                `{"a":{"routing_key":"\u003c\u003c"}}`,
		"queues:\nlimit: 9007199254740993":                    `{"limit":9007199254740993,"queues":null}`,
		"bindings:\n- routing_key: #\n":                       "line 2: a value is missing",
		"queues: []\nqueues: []":                              "already defined",
		"queues: []\n---\ntopics: []":                         "one document",
		"users:\n- password: !env NAME":                       "line 2: tags are not supported",
		"a: {zip: '01234', 007: 0, rate: 0.5}":                `{"a":{"007":0,"rate":0.5,"zip":"01234"}}`,
		"a:\n  x-message-ttl: 060000":                         "line 2: a number must not begin with 0",
		"a: [-0100]":                                          "line 1: a number must not begin with 0",
		"a: {zip: 01289}":                                     "line 1: a number must not begin with 0",
		"- queues":                                            "sections",
		"a: &a " + strings.Repeat("x", 1<<20) + manyAliases(): "aliases",
	} {
		converted, err := ToJSON([]byte(text))

		if e, ok := errors.AsType[*kernel.Error](err); string(converted) != want && (!ok || !strings.Contains(e.Error(), want)) {
			t.Errorf("ToJSON(%.50q): got %.100s and %v, want %s", text, converted, err, want)
		}
	}
}

func manyAliases() string { return "\nb: [" + strings.Repeat("*a,", 100) + "]" }

func TestOperatorPolicyWithRetentionIsAppliedInEveryForm(t *testing.T) {
	const parameter = `parameters: [{vhost: /, component: operator_policy, name: cap, value: {pattern: a, definition: `
	const own = `trivium_policies: [{vhost: /, operator: true, name: cap, pattern: a, definition: `
	b := openCluster(t)

	for _, text := range []string{
		own + "{retention-age: 1}}]",
		parameter + "{retention-age: 2}}}]",
		parameter + "{retention-age: 3, max-length: 9}}}]",
		parameter + "{max-length: 9}}}]\n" + own + "{retention-age: 4, max-length: 9}}]",
	} {
		applyText(t, b, text)

		if got := b.Topology.Policies(); len(got) != 1 || !got[0].Operator {
			t.Errorf("policies after applying %s: got %v, want one operator policy", text, got)
		}
	}
}

func TestEveryStepOfApplyLeavesAnAdministrator(t *testing.T) {
	b := openCluster(t)
	for _, file := range []string{
		"users: [{name: guest, roles: [a]}]\nroles: [{name: a, tags: [administrator]}]",
		"users: [{name: guest, roles: [b]}]\nroles: [{name: a}, {name: b, tags: [administrator]}]",
		"users: [{name: ann, password: secret, roles: [a]}]\nroles: [{name: a, tags: [administrator]}, {name: b}]",
		"users: [{name: guest, tags: [administrator]}]\nroles: [{name: a}]",
	} {
		check := func(int64, int64) {
			if dir := b.View.Directory(); !dir.IsAdministrator("guest") && !dir.IsAdministrator("ann") {
				t.Errorf("while applying %q: got no administrator, want one", file)
			}
		}

		brokertest.Must(t, compareText(t, b, file).Apply(t.Context(), Importer{Connect: connectTo(b), Progress: check}))

		if left := compareText(t, b, file).Changes; len(left) > 0 {
			t.Errorf("after applying %q: got %s, want no changes", file, jsonText(left))
		}
	}
}

func TestPlanBeyondTheLimitOfReportsStillHasEveryRisk(t *testing.T) {
	var revoked []Revocation
	for i := range maxReportsCost/requestCost + 1 {
		revoked = append(revoked, Revocation{Name: fmt.Sprint("ext:ca:pump", i)})
	}

	for _, change := range compareText(t, openCluster(t), jsonText(fields{"revoked_identities": revoked})).Changes {
		if change.Risk == "" {
			t.Fatalf("%s: got no risk, want one", change.Object())
		}
	}
}

// Each file has passed all checks of a plan, and failed halfway through its import.
func TestPlanHasTheRefusalsOfTheRealChanges(t *testing.T) {
	b := openCluster(t)
	applyText(t, b, `
topics: [{vhost: /, name: wide, partitions: 2, config: {placement: spread}}]
queues: [{vhost: /, name: wide}]`)

	for text, want := range map[string]string{
		`policies: [{vhost: /, name: p, pattern: wide, definition: {max-length: 5}}]`: "max-length",
		`queues: [{vhost: /, name: $share/g/wide, arguments: {x-max-length: 5}}]`:     "max-length",
		`queues: [{vhost: /, name: $share/g/wide, durable: false}]`:                   "must be durable",
		`queues: [{vhost: /, name: pinned, arguments: {x-data-group: 99}}]`:           "not the ID of a data group",
	} {
		f, err := parseFile([]byte(text))
		brokertest.Must(t, err)

		plan := NewPlan(b, f)

		if problems := plan.Report().Problems; len(problems) != 1 || !strings.Contains(problems[0].Reason, want) {
			t.Errorf("problems of %s: got %v, want one with %q", text, problems, want)
		}
		brokertest.Must(t, plan.Apply(t.Context(), Importer{Connect: connectTo(b)}))
	}
}
