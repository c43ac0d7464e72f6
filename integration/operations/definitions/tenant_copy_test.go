package definitions

import (
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

func (n node) createProduction() {
	for _, command := range []string{
		"tenant create prod", "tenant create staging", "queue create inbox -t prod", "queue create work -t prod",
		"shovel set forward src-queue=inbox dest-queue=work -t prod",
		"shovel set readings src-protocol=mqtt src-topic=meters/# dest-queue=work -t prod",
	} {
		n.trivium(command)
	}
}

func (n node) shovelState(tenant, name string) string {
	return harness.Get[struct{ State string }](n.t, n.API(), "shovels/vhost/"+tenant+"/"+name).State
}

func TestCopyOfATenantWorksOnItself(t *testing.T) {
	n := start(t)
	n.createProduction()
	n.trivium("shovel stop forward -t prod")
	export := n.API().Must(t, "GET", "definitions/prod", nil)
	if strings.Contains(export, ":///prod") {
		t.Errorf("got the export %s, want no URI with its tenant", export)
	}
	n.run(0, "diff -t prod", export)

	n.run(0, "import -t staging", strings.Replace(export, `"stopped":true,`, "", 1))

	production, staging := n.channel("prod"), n.channel("staging")
	publish(t, production, "", "inbox", 3)
	publish(t, staging, "", "inbox", 2)
	publish(t, staging, "amq.topic", "meters.1", 5)
	wait.Equal(t, "the work of staging", 7, func() int { return length(t, staging, "work") })
	if inbox, work := length(t, production, "inbox"), length(t, production, "work"); inbox != 3 || work != 0 {
		t.Errorf("production: got %d messages in inbox and %d in work, want 3 and 0", inbox, work)
	}
}

func TestFileForOneTenantStopsAndNamesWhatReachesOutside(t *testing.T) {
	n := start(t)
	n.createProduction()
	const file = `parameters:
- {component: shovel, name: forward, value: {src-uri: "amqp:///prod", src-queue: inbox, dest-queue: work}}
- {component: shovel, name: hook, stopped: true, value: {src-queue: alarms, dest-uri: "http://127.0.0.1:1/secret"}}`
	const stopped = "reads from tenant 'prod', so it is stopped"

	for _, command := range []string{"import -t staging", "apply --yes -t staging"} {
		n.trivium("shovel set forward src-queue=inbox dest-queue=work -t staging")
		out := n.run(0, command, file)
		if !strings.Contains(out, stopped) || n.shovelState("staging", "forward") != "stopped" {
			t.Errorf("%s: got %q and the state %s, want %q", command, out, n.shovelState("staging", "forward"), stopped)
		}
	}

	n.trivium("shovel delete hook --yes -t staging")
	n.trivium("shovel start forward -t staging")
	out := n.run(0, "import -t staging", file, "sends to http://127.0.0.1:1")
	if strings.Contains(out, "secret") || n.shovelState("staging", "forward") == "stopped" {
		t.Errorf("a repeated import: got %q, want no secret, and a shovel that goes on", out)
	}
}

func TestCreatingAndDeletingATenantNamesItsRoles(t *testing.T) {
	n := start(t)
	n.API().Must(t, "PUT", "roles/clerks", `{"permissions": [{"vhost": "sh*", "configure": "", "write": "", "read": ".*"}]}`)

	n.trivium("tenant create shop", "already give rights in the new tenant: 'clerks'")
	n.trivium("tenant delete shop --dry-run", "'clerks'")
	n.trivium("tenant delete shop --yes", "'clerks'")
	if out := n.trivium("tenant create office"); strings.Contains(out, "roles") {
		t.Errorf("got %q, want no role", out)
	}
}

func TestTextInACodePageIsRefused(t *testing.T) {
	n := start(t)
	const file = "{\n\"queues\": [{\"vhost\": \"/\", \"name\": \"auftr\xe4ge\"}]}"
	const advice = "line 2: the text is not UTF-8; save it as UTF-8"

	n.run(2, "import", file, advice)
	harness.ExpectOutput(t, 1, []string{"config", "check", "--config", writeFile(t, "node:\n# K\xf6ln\n")}, advice)
	for _, request := range [][2]string{{"POST", "definitions"}, {"PUT", "users/shop"}, {"POST", "exchanges/%2F/amq.default/publish"}} {
		if got := n.API().Expect(t, 400, request[0], request[1], file); !strings.Contains(got, advice) {
			t.Errorf("%v: got %s, want %q", request, got, advice)
		}
	}
}
