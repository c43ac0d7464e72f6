package problems

import (
	"context"
	"net/http"
	"slices"
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

const asBoss = " --user boss --password secret"

// startWithObjectsOfBoss starts a broker on which the administrator boss, who may not read the MQTT topics
// below secret, has set a log of amq.topic, a route from commands to it, and a shovel from in to commands.
func startWithObjectsOfBoss(t *testing.T) *harness.Broker {
	b := harness.Start(t)
	b.API().Must(t, http.MethodPut, "roles/all", object{
		"permissions": []object{{"vhost": "*", "configure": ".*", "write": ".*", "read": ".*"}},
	})
	run(t, b.Addresses, "user add boss secret --tags administrator --roles all",
		"rule deny boss read mqtt secret/#",
		"topic create commands", "queue declare in",
		"exchange log amq.topic --topic history"+asBoss, "route set to-devices commands dev/cmd"+asBoss,
		"shovel set relay src-queue=in dest-queue=commands"+asBoss)
	return b
}

// checkObjectsOfBoss sends a message through all three objects, after one that the log must omit.
func checkObjectsOfBoss(t *testing.T, b *harness.Broker) {
	t.Helper()
	_, ch := b.DialAMQP(t)
	harness.Must(t, ch.Confirm(false))
	harness.WaitToken(t, b.DialMQTT(t, "device").Publish("secret/key", 1, false, "denied"))
	harness.PublishConfirmed(t, ch, "", "in", amqp.Publishing{Body: []byte("reboot")})

	ctx, cancel := context.WithTimeout(t.Context(), harness.Timeout)
	defer cancel()
	records, err := harness.Records(ctx, b.DialKafka(t, kgo.ConsumeTopics("history")), 1)
	if err != nil || string(records[0].Value) != "reboot" {
		t.Fatalf("the log: got %v and error %v, want only the command", records, err)
	}

	await(t, b.API(), "discards", "warning", "history")
	wantStatus(t, b.Addresses, 0, "owner_denied")
}

func TestObjectsOutliveTheirAdministratorAndKeepItsDenials(t *testing.T) {
	t.Parallel()
	b := startWithObjectsOfBoss(t)
	if export := b.API().Must(t, http.MethodGet, "definitions", nil); strings.Contains(export, "kept_permissions") {
		t.Errorf("export while the user is unchanged: got %s, want no kept permissions", export)
	}
	if out := run(t, b.Addresses, "user delete boss"); strings.Count(out, "goes on") != 3 {
		t.Errorf("user delete: got %q, want three objects that go on", out)
	}

	run(t, b.Addresses, "role delete all")
	b.Stop()
	b.Run()
	checkObjectsOfBoss(t, b)

	imported := harness.Start(t)
	imported.API().Must(t, http.MethodPost, "definitions", b.API().Must(t, http.MethodGet, "definitions", nil))
	checkObjectsOfBoss(t, imported)
}

func TestUserWhoChangesAnObjectBecomesItsOwner(t *testing.T) {
	t.Parallel()
	const asApp = " --user app --password secret"
	b := startWithObjectsOfBoss(t)

	run(t, b.Addresses, "user add app secret --tags policymaker", "permission set app ^$ ^$ ^$")
	changes := []string{
		"exchange log amq.topic" + asApp,
		"route set to-devices commands dev/cmd" + asApp,
		"shovel set relay src-queue=in dest-queue=commands" + asApp,
	}

	for _, line := range changes {
		if out, code := trivium(t, b.Addresses, strings.Fields(line)...); code != 1 {
			t.Errorf("%s without permissions: got exit code %d and %q, want a refusal", line, code, out)
		}
	}

	run(t, b.Addresses, "permission set app .* .* .*")
	run(t, b.Addresses, changes...)
	if out := run(t, b.Addresses, "user delete app"); strings.Count(out, "stops") != 3 {
		t.Errorf("user delete: got %q, want three objects that stop", out)
	}
	await(t, b.API(), "exchange_log", "error", "'app'")
}

func TestRemoteShovelStopsWithItsOwner(t *testing.T) {
	t.Parallel()
	b, remote := harness.Start(t), harness.Start(t)
	uri := "amqp://guest:guest@" + remote.AMQP
	run(t, b.Addresses, "user add boss secret --tags administrator", "permission set boss .* .* .*",
		"shovel set outbound src-queue=in dest-uri="+uri+" dest-queue=out"+asBoss,
		"shovel set between src-uri="+uri+" src-queue=a dest-uri="+uri+" dest-queue=b"+asBoss)
	wait.For(t, "both shovels to run", func() bool {
		return !slices.ContainsFunc(harness.Get[[]object](t, b.API(), "shovels"), func(s object) bool {
			return s["state"] != "running"
		})
	})

	if out := run(t, b.Addresses, "user delete boss"); strings.Count(out, "stops") != 2 {
		t.Errorf("user delete: got %q, want two shovels that stop", out)
	}

	_, ch := remote.DialAMQP(t)
	harness.Must(t, ch.Publish("", "a", false, false, amqp.Publishing{}))
	await(t, b.API(), "shovel", "error", "'outbound'")
	await(t, b.API(), "shovel", "error", "'between'")
	if q, err := ch.QueueDeclarePassive("b", true, false, false, false, nil); err != nil || q.Messages != 0 {
		t.Errorf("the target of the stopped shovel: got %d messages and error %v, want none", q.Messages, err)
	}
}

func TestLogOfGuestSurvivesSettingAdminUser(t *testing.T) {
	t.Parallel()
	b := harness.Start(t)
	run(t, b.Addresses, "exchange declare events --type fanout", "exchange log events")
	b.Stop()
	b.AddArgs("--admin-user", "admin", "--admin-password", "secret")
	b.Run()

	api := b.API().As("admin", "secret")
	api.Must(t, http.MethodPost, "exchanges/%2F/events/publish",
		object{"routing_key": "", "payload": "two", "payload_encoding": "string", "properties": object{}})
	if got := harness.Get[object](t, api, "topics/%2F/events.log")["messages"]; got != 1.0 {
		t.Errorf("records in the log: got %v, want 1", got)
	}
}

func TestObjectsOfAnAdministratorStopWithItsPermissions(t *testing.T) {
	t.Parallel()
	b := startWithObjectsOfBoss(t)
	for _, line := range []string{
		"user roles boss --dry-run",
		"role delete all --dry-run",
		"role clear all --tenant * --dry-run",
	} {
		if out := run(t, b.Addresses, line); strings.Count(out, "stops") != 3 {
			t.Errorf("%s: got %q, want three objects that stop", line, out)
		}
	}

	if out := run(t, b.Addresses, "rule deny boss read queue in --dry-run"); strings.Count(out, "stops") != 1 ||
		!strings.Contains(out, "relay") {
		t.Errorf("a denial of the shovel's source: got %q, want only the shovel to stop", out)
	}
	checkObjectsOfBoss(t, b)

	if out := run(t, b.Addresses, "user roles boss"); strings.Count(out, "stops") != 3 {
		t.Errorf("user roles: got %q, want three objects that stop", out)
	}
	_, ch := b.DialAMQP(t)
	harness.Must(t, ch.Publish("", "in", false, false, amqp.Publishing{}))
	await(t, b.API(), "exchange_log", "error", "'boss'")
	await(t, b.API(), "shovel", "error", "'relay'")
}

func TestNewUserOfADeletedAdministratorsNameInheritsNothing(t *testing.T) {
	t.Parallel()
	b := startWithObjectsOfBoss(t)
	run(t, b.Addresses, "user delete boss", "user add boss secret --tags policymaker", "permission set boss ^$ ^$ ^$")
	checkObjectsOfBoss(t, b)

	run(t, b.Addresses, "shovel stop relay")
	if out, code := trivium(t, b.Addresses, strings.Fields("shovel start relay"+asBoss)...); code != 1 {
		t.Errorf("starting the shovel as the new user: got exit code %d and %q, want a refusal", code, out)
	}

	if out := run(t, b.Addresses, "rule deny * write topic history"); !strings.Contains(out, "exchange_log") {
		t.Errorf("a later denial: got %q, want the log to stop", out)
	}
	await(t, b.API(), "exchange_log", "warning", "'boss'")
}

func TestBindingThatItsAuthorMayNotReadIsCountedAndListed(t *testing.T) {
	t.Parallel()
	const asApp = " --user app --password secret"
	b := harness.Start(t)
	run(t, b.Addresses, "user add app secret --tags management", "permission set app .* .* .*",
		"queue declare readings"+asApp, "binding create amq.topic readings --key sensors/#"+asApp)
	publish := func() {
		harness.WaitToken(t, b.DialMQTT(t, harness.Name("sensor")).Publish("sensors/1", 1, false, "x"))
	}

	out := run(t, b.Addresses, "rule allow app read mqtt other/#")
	if !strings.Contains(out, "adds nothing") || !strings.Contains(out, "trivium rule deny app mqtt --others") {
		t.Errorf("a rule that the patterns cover: got %q, want a notice that names --others", out)
	}
	publish()

	if out := run(t, b.Addresses, "rule deny app mqtt --others"); !strings.Contains(out, "sensors/# -> readings") {
		t.Errorf("the denial: got %q, want it to list the binding", out)
	}

	publish()
	wait.Equal(t, "the skipped binding to be counted", 1, func() int { return b.Discards(t)["owner_denied"] })
	wait.Contains(t, "the problems", "readings", func() string { return b.API().Must(t, http.MethodGet, "problems", nil) })
	wait.Contains(t, "the log", "owner_denied", b.Output)
	if out := run(t, b.Addresses, "explain sensors/1"); !strings.Contains(out, "deny mqtt --others") {
		t.Errorf("explain: got %q, want it to name the denial", out)
	}

	run(t, b.Addresses, "rule remove app mqtt --others")
	publish()
	wait.Equal(t, "the messages in the queue", any(2.0), func() any {
		return harness.Get[object](t, b.API(), "queues/%2F/readings")["messages"]
	})
}
