package serve

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// command runs a command line whose arguments are separated by spaces, and checks its exit code and output.
func command(t *testing.T, code int, line string, want ...string) string {
	t.Helper()
	return harness.ExpectOutput(t, code, strings.Fields(line), want...)
}

func TestHelpGroupsCommandsAndFlags(t *testing.T) {
	t.Parallel()
	if out := command(t, 0, "help", "Run a node:", "Control access:"); strings.Contains(out, "Additional Commands") {
		t.Errorf("got a command without a group:\n%s", out)
	}
	command(t, 0, "serve --help-all", "Common flags:", "Flags of the section mqtt:", "Advanced flags", "--mqtt-max-takeovers")

	for _, line := range []string{"serve --help", "config check --help", "config show --help"} {
		out := command(t, 0, line, "Common flags:", "--dev", "--join", "--help-all")
		if lines := strings.Count(out, "\n"); lines > 40 {
			t.Errorf("trivium %s: got %d lines, want at most 40", line, lines)
		}
	}
}

func TestProfileServesAllCommandsAndOnlyItsOwnAddress(t *testing.T) {
	home := withoutProfiles(t)
	password := filepath.Join(home, "password")
	harness.Must(t, os.WriteFile(password, []byte("secret\n"), 0o600))
	b := harness.Start(t, "--admin-user", "admin", "--admin-password-file", password)

	url := " --url http://" + b.HTTP
	command(t, 0, "profile set test"+url+" --amqp "+b.AMQP+" --user admin --password-file "+password)
	command(t, 0, "queue declare jobs --profile test")
	command(t, 0, "profile use test")
	command(t, 0, "profile list", "test", b.HTTP)
	command(t, 0, "pub jobs hello")
	command(t, 0, "sub jobs --count 1", "hello")
	command(t, 1, "queue list"+url) // as guest, who does not exist

	command(t, 0, "profile delete test")
	command(t, 2, "queue list --profile test", "no profile")
}

func TestRetainedMessagesAreListedAndClearedByFilter(t *testing.T) {
	const topics = 120 // more than a page
	b := harness.Start(t)
	t.Setenv("TRIVIUM_URL", "http://"+b.HTTP)
	device := b.DialMQTT(t, "device")
	harness.WaitToken(t, device.Publish("kept", 1, true, "value"))
	for i := range topics {
		harness.WaitToken(t, device.Publish(fmt.Sprintf("old/%d/state", i), 1, true, "on"))
	}

	if out := command(t, 0, "retained list old/+/state"); strings.Count(out, "old/") != topics || strings.Contains(out, "kept") {
		t.Errorf("got %s, want the %d topics that match", out, topics)
	}
	command(t, 0, "retained delete old/#", fmt.Sprint("deleted: ", topics))
	if out := command(t, 0, "retained list", "kept"); strings.Contains(out, "old/") {
		t.Errorf("after the clear: got %s, want only the topic that does not match", out)
	}
}

func TestGroupIsDescribedAndDeleted(t *testing.T) {
	b := harness.Start(t)
	t.Setenv("TRIVIUM_URL", "http://"+b.HTTP)
	command(t, 0, "topic create orders")
	command(t, 0, "queue declare jobs")
	offsets := kadm.OffsetsList{{Topic: "orders", LeaderEpoch: -1}}.Offsets()
	harness.Must(t, kadm.NewClient(b.DialKafka(t)).CommitAllOffsets(t.Context(), "readers", offsets))
	command(t, 0, "group describe readers", "PARTITION", "COMMITTED", "orders")

	api := b.API()
	api.Must(t, http.MethodPut, "users/viewer", map[string]any{"password": "secret", "tags": "management"})
	api.Must(t, http.MethodPut, "permissions/%2F/viewer", map[string]any{"configure": "", "write": "", "read": ""})
	command(t, 1, "group delete readers --user viewer --password secret")
	command(t, 1, "group delete jobs")

	command(t, 0, "group delete readers")
	command(t, 1, "group describe readers")
	command(t, 0, "topic describe orders")
}

func TestProfileSetKeepsWhatItIsNotGiven(t *testing.T) {
	withoutProfiles(t)
	b := harness.Start(t, "--admin-user", "admin", "--admin-password", "secret")
	command(t, 0, "profile set test --url http://"+b.HTTP+" --user admin --password old")

	command(t, 0, "profile set test --password secret")
	command(t, 0, "profile set test --tenant /")

	command(t, 0, "profile list", b.HTTP, "admin")
	command(t, 0, "user list --profile test", "admin")
}

func TestFlagWithoutEffectIsRefusedWithItsReason(t *testing.T) {
	t.Parallel()
	for line, reason := range map[string]string{
		"user create app secret -t acme":                                 "users belong to no tenant",
		"user add app secret --tenant acme":                              "users belong to no tenant",
		"role delete device -t acme":                                     "roles belong to no tenant",
		"tenant delete old -t acme":                                      "named by the argument",
		"backup list -t acme":                                            "applies to all tenants",
		"cluster certs --out certs 1 --user anna":                        "works offline",
		"migrate mosquitto -o json":                                      "prints only text",
		"queue list --url http://192.0.2.1 --ca-file ca":                 "does not use TLS",
		"queue list --token abc --user anna":                             "names its own user",
		"queue move jobs done --key=":                                    "all messages would be selected",
		"queue redrive dead --text=":                                     "all messages would be selected",
		"shovel set s src-topic=a --text=":                               "all messages would be selected",
		"queue move jobs done --key A -i":                                "compared exactly",
		"queue search jobs --key A -i":                                   "compared exactly",
		"queue create jobs --type quorum --argument x-queue-type=stream": "give one of them",
	} {
		command(t, 2, line, "has no effect", reason)
	}
}

func TestParallelChangesOfAUserAreAllKept(t *testing.T) {
	b := harness.Start(t)
	t.Setenv("TRIVIUM_URL", "http://"+b.HTTP)
	command(t, 0, "role tags reader")
	command(t, 0, "user create anna old --tags administrator")

	var commands sync.WaitGroup
	for _, line := range []string{"user password anna new", "user roles anna reader", "user tags anna management"} {
		commands.Go(func() { command(t, 0, line) })
	}
	commands.Wait()

	if out := command(t, 0, "user describe anna", "management", "reader"); strings.Contains(out, "administrator") {
		t.Errorf("got %q, want the user without the tag administrator", out)
	}
	command(t, 0, "tenant list --user anna --password new")
}

func TestRuleTestRefusesRolesForALocalUser(t *testing.T) {
	t.Parallel()
	b := harness.Start(t)

	command(t, 1, "rule test guest queue jobs --roles reader --url http://"+b.HTTP, "only an external identity")
}

func TestRefusedImportNamesTheUnknownFieldsInTriviumsSections(t *testing.T) {
	t.Parallel()
	b := harness.Start(t)
	for _, section := range []string{
		"topics", "routes", "exchange_logs", "roles", "revoked_identities", "quotas", "mqtt_permissions", "acls",
	} {
		file := filepath.Join(t.TempDir(), "definitions.json")
		harness.Must(t, os.WriteFile(file, fmt.Appendf(nil, `{%q: [{"confg": {}}]}`, section), 0o600))

		harness.ExpectOutput(t, 1, []string{"definitions", "import", file, "--url", "http://" + b.HTTP}, `unknown field "confg"`)
	}
}

func TestRoleThatGainsASecondTenantSaysSo(t *testing.T) {
	b := harness.Start(t)
	t.Setenv("TRIVIUM_URL", "http://"+b.HTTP)

	const notice = "also has rights in the tenant acme"
	for _, line := range []string{
		"tenant create acme",
		"tenant create globex",
		"rule allow --role backend read queue a -t acme",
		"rule allow --role backend read queue b -t acme",
	} {
		if out := command(t, 0, line); strings.Contains(out, notice) {
			t.Errorf("%s: got %q, want no notice", line, out)
		}
	}

	command(t, 0, "rule allow --role backend read queue a -t globex", notice)
	command(t, 0, "role set backend a a a", notice)
}

func TestDescriptionsRoundAndGroupFigures(t *testing.T) {
	b := harness.Start(t)
	t.Setenv("TRIVIUM_URL", "http://"+b.HTTP)
	command(t, 0, "queue create orders")
	command(t, 0, "binding create amq.direct orders --key new")
	command(t, 0, `policy set short ^orders$ {"max-length":5000}`)
	command(t, 0, "user create app secret")
	command(t, 0, "rule allow app read queue orders")
	command(t, 0, "topic create state --config cleanup.policy=compact,delete --config retention.ms=2d")

	_, ch := b.DialAMQP(t)
	for range 1500 {
		harness.Must(t, ch.Publish("amq.direct", "new", false, false, amqp.Publishing{Body: make([]byte, 1024)}))
	}

	wait.Contains(t, "the queue", "1,500", func() string { return command(t, 0, "queue describe orders") })
	wait.Contains(t, "the exchange", "1,500", func() string { return command(t, 0, "exchange describe amq.direct", "orders") })
	command(t, 0, "queue describe orders", " MiB", "/s")
	command(t, 0, "policy describe short", "max-length")
	command(t, 0, "topic describe state", "2d")
	command(t, 0, "topic describe state -o json", `"compacted": true`)

	if out := command(t, 0, "user describe app", "orders"); strings.Contains(out, "password_hash") {
		t.Errorf("user describe: got %q, want no password hash", out)
	}
}

func TestShellCompletesNames(t *testing.T) {
	b := harness.Start(t)
	t.Setenv("TRIVIUM_URL", "http://"+b.HTTP)
	for _, line := range []string{
		"tenant create shop", "queue create jobs", "queue create journal -t shop", "role tags reader",
		`policy set short ^j {"max-length":5}`, "shovel set relay src-queue=jobs dest-queue=done --stopped",
	} {
		command(t, 0, line)
	}

	for line, want := range map[string]string{
		"queue purge j":         "jobs",
		"queue purge -t shop j": "journal",
		"queue list -t s":       "shop",
		"queue list -o w":       "wide",
		"sub j":                 "jobs",
		"sub --protocol k":      "kafka",
		"binding create amq.f":  "amq.fanout",
		"group rewind j":        "jobs",
		"rule allow g":          "guest",
		"user roles guest a r":  "reader",
		"policy delete s":       "short",
		"shovel start r":        "relay",
	} {
		// On a busy machine, an attempt may give up.
		wait.Equal(t, "the completions of "+line, want, func() string {
			names, _, _ := strings.Cut(command(t, 0, "__complete "+line), "\n:")
			return names
		})
	}
}
