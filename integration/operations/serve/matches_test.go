package serve

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

// expectReport runs a command, and checks that its output has some texts. It has a warning only if a text has one.
func expectReport(t *testing.T, b *harness.Broker, line string, want ...string) string {
	t.Helper()
	out := harness.ExpectOutput(t, 0, append(strings.Fields(line), "--url", "http://"+b.HTTP), want...)
	if strings.Contains(out, "warning:") && !strings.Contains(strings.Join(want, ""), "warning") {
		t.Errorf("%s: got %q, want no warning", line, out)
	}
	return out
}

func TestPolicySetSaysWhatItMatched(t *testing.T) {
	t.Parallel()
	b := harness.Start(t)
	b.API().Must(t, "POST", "definitions", `{"queues":[
		{"vhost":"/","name":"jobs.a"}, {"vhost":"/","name":"jobs.b"}, {"vhost":"/","name":"other"},
		{"vhost":"/","name":"jobs.q","arguments":{"x-queue-type":"quorum"}}]}`)

	expectReport(t, b, `policy set short ^jobs {"max-length":5}`, "'short' applies to 3 queues (jobs.a, jobs.b, jobs.q)")
	expectReport(t, b, `policy set retry ^jobs {"delivery-limit":3} --priority 1`, "applies to 1 queue (jobs.q)",
		"takes 1 queue (jobs.q) from the policy 'short'",
		"passes over 2 classic queues (jobs.a, jobs.b), because its key 'delivery-limit'")
	expectReport(t, b, `policy set short ^jobs.[aq] {"max-length":5}`, "applies to 1 queue (jobs.a)",
		"also matches 1 queue (jobs.q), where the policy 'retry' has precedence", "no longer applies to 1 queue (jobs.b)")
	expectReport(t, b, `policy set cap ^jobs {"max-length":9} --operator`, "applies to 3 queues")
	expectReport(t, b, `policy set rest ^amq.fanout$ {"alternate-exchange":"x"}`, "applies to 1 exchange (amq.fanout)")
	expectReport(t, b, `policy set lazy ^other {"queue-mode":"lazy","max-length":1}`,
		"warning: these keys have no effect", ": queue-mode\n")
	expectReport(t, b, `policy set filter jobs.# {"max-length":1}`,
		"warning: the pattern 'jobs.#' is a regular expression", "matches no queue")

	out := expectReport(t, b, `policy set trial ^jobs.b {"max-length":1} --dry-run -o json`)
	var report struct{ Matches []struct{ Outcome string } }
	if err := json.Unmarshal([]byte(out), &report); err != nil ||
		len(report.Matches) != 1 || report.Matches[0].Outcome != "gets" {
		t.Errorf("a dry run as JSON: got %s, want one match", out)
	}
	b.API().Expect(t, 404, "GET", "policies/%2F/trial", nil)
}

func TestRuleSaysWhatItMatched(t *testing.T) {
	t.Parallel()
	b := harness.Start(t)
	b.API().Must(t, "POST", "definitions", `{
		"vhosts":[{"name":"far"}], "roles":[{"name":"backend"}], "users":[{"name":"app","password":"secret","tags":"","roles":["backend"]}],
		"queues":[{"vhost":"/","name":"pay.eu"}, {"vhost":"/","name":"pay.us"}, {"vhost":"far","name":"pay.far"}],
		"topics":[{"vhost":"/","name":"events"}]}`)
	harness.WaitToken(t, b.DialMQTT(t, "device").Publish("secret/1", 1, true, "x"))

	expectReport(t, b, "rule allow app read queue *", "apply to 1 user (app)", "matches 2 queues (pay.eu, pay.us)")
	expectReport(t, b, "rule deny app configure queue pay. --prefix",
		"deny queue-prefix 'pay.' matches 2 queues (pay.eu, pay.us)")
	expectReport(t, b, "rule deny * delete topic events", "apply to 2 users (app, guest)", "matches 1 topic (events)")
	expectReport(t, b, "rule deny --role backend write exchange amq.fanout",
		"apply to 1 user (app)", "matches 1 exchange (amq.fanout)")
	expectReport(t, b, "rule deny app read mqtt secret/#", "matches 1 retained message (secret/1)")
	expectReport(t, b, "rule allow app read mqtt dev/{username}/#", "apply to 1 user (app)")

	for line, want := range map[string]string{
		"rule deny app read queue pay.*":                "the name 'pay.*' is taken literally, and it has no wildcards",
		"rule deny app read queue ^pay":                 "the name '^pay' is taken literally, and it is no regular expression",
		"rule deny app read queue {username}":           "the name '{username}' is taken literally",
		"rule deny app read queue payy":                 "the rule deny queue 'payy' matches no queue",
		"rule deny app read group billing":              "the rule deny group 'billing' matches no group",
		"rule deny app read mqtt secret/*":              "'secret/*' is an MQTT filter",
		"rule allow app read mqtt dev/%u/#":             "'dev/%u/#' is an MQTT filter",
		"rule deny --role bakend read queue pay.eu":     "the role 'bakend' is new",
		"rule deny ap read queue pay.eu":                "there is no user ap yet",
		"rule deny app read queue pay.far --tenant far": "the user 'app' has no access to the tenant 'far'",
		"rule deny ext:idp:ann read queue pay.eu":       "this node has no authenticator 'idp'",
		"identity revoke ext:devices:pump1":             "this node has no authenticator 'devices'",
	} {
		expectReport(t, b, line+" --dry-run", "warning: "+want)
	}
	expectReport(t, b, "permission set app .* .* pay.#", "warning: the pattern 'pay.#' is a regular expression")
}
