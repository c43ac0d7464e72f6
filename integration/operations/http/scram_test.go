package http

import (
	"errors"
	"maps"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

// wantLogins checks which of PLAIN, SCRAM-SHA-256 and SCRAM-SHA-512 accept a password.
func wantLogins(t *testing.T, b *harness.Broker, user, password string, wantPlain, wantScram bool) {
	t.Helper()
	keys := scram.Auth{User: user, Pass: password}
	for _, m := range []sasl.Mechanism{
		plain.Auth{User: user, Pass: password}.AsMechanism(),
		keys.AsSha256Mechanism(),
		keys.AsSha512Mechanism(),
	} {
		client, err := kgo.NewClient(kgo.SeedBrokers(b.Kafka), kgo.SASL(m), kgo.RequestRetries(0))
		harness.Must(t, err)

		err = client.Ping(t.Context())
		client.Close()
		want := wantScram
		if m.Name() == "PLAIN" {
			want = wantPlain
		}

		if want && err != nil || !want && !errors.Is(err, kerr.SaslAuthenticationFailed) {
			t.Errorf("%s login of %s with password %q: got %v, want success = %v", m.Name(), user, password, err, want)
		}
	}
}

// putUser creates a user with all permissions in the default virtual host.
func putUser(t *testing.T, api harness.API, name string, settings object) {
	t.Helper()
	api.Must(t, "PUT", "users/"+name, settings)
	api.Must(t, "PUT", "permissions/%2F/"+name, object{"configure": ".*", "write": ".*", "read": ".*"})
}

// exportedUser returns a user's element of the exported definitions.
func exportedUser(t *testing.T, api harness.API, name string) object {
	t.Helper()
	for _, u := range harness.Get[struct{ Users []object }](t, api, "definitions").Users {
		if u["name"] == name {
			return u
		}
	}
	t.Fatalf("the export has no user %s", name)
	return nil
}

func TestScramKeysSurviveExportAndImport(t *testing.T) {
	t.Parallel()
	source, target := harness.Start(t).API(), harness.Start(t)
	putUser(t, source, "app", object{"password": "secret", "tags": ""})
	putUser(t, source, "known", object{"password": "secret", "tags": ""})
	known := harness.Get[object](t, source, "users/known")
	putUser(t, target.API(), "known", object{"password_hash": known["password_hash"], "tags": ""})

	target.API().Must(t, "POST", "definitions", source.Must(t, "GET", "definitions", nil))
	putUser(t, target.API(), "copy", harness.Get[object](t, source, "users/app"))
	for user, password := range map[string]string{"app": "secret", "known": "secret", "copy": "secret", "guest": "guest"} {
		wantLogins(t, target, user, password, true, true)
	}
}

func TestEditedExportEndsTheOldPassword(t *testing.T) {
	t.Parallel()
	b := harness.Start(t)

	api := b.API()
	putUser(t, api, "new", object{"password": "test12", "tags": ""})
	const rabbitHash = "kI3GCqW5JLMJa4iX1lo7X4D6XbYqlLgxIs30+P6tENUV2POR" // of test12, from RabbitMQ's documentation
	for name, tt := range map[string]struct {
		edit         object
		plain, scram bool // with the new password
	}{
		"password": {object{"password": "test12"}, true, true},
		"both": {object{
			"password":      "test12",
			"password_hash": exportedUser(t, api, "guest")["password_hash"],
		}, true, true},
		"password_hash": {object{"password_hash": rabbitHash}, true, false},
		"bcrypt_hash":   {object{"bcrypt_hash": exportedUser(t, api, "new")["bcrypt_hash"]}, true, false},
		"no_hash":       {object{"bcrypt_hash": ""}, false, false},
	} {
		putUser(t, api, name, object{"password": "old", "tags": ""})
		user := exportedUser(t, api, name)
		maps.Copy(user, tt.edit)
		api.Must(t, "POST", "definitions", object{"users": []object{user}})
		wantLogins(t, b, name, "test12", tt.plain, tt.scram)
		wantLogins(t, b, name, "old", false, false)
	}
}

func TestImportRefusesInvalidScramKeys(t *testing.T) {
	t.Parallel()
	api := shared.API()
	user := harness.Get[object](t, api, "users/guest")
	user["name"] = harness.Name("app")
	key := strings.Replace(user["scram_keys"].([]any)[0].(string), "$4096:", "$2000000000:", 1)
	user["scram_keys"] = []string{key}
	report := api.Expect(t, 400, "POST", "definitions", object{"users": []object{user}})

	if !strings.Contains(report, "iterations") || strings.Contains(report, key[len(key)-20:]) {
		t.Errorf("report = %s, want one that names the iterations and does not quote the key", report)
	}
}

// A start with admin.user disables the built-in guest, but not one that an administrator has imported.
func TestImportedGuestSurvivesRestart(t *testing.T) {
	t.Parallel()
	b := harness.Start(t, "--admin-user", "root", "--admin-password", "secret")
	putUser(t, b.API().As("root", "secret"), "guest", exportedUser(t, shared.API(), "guest"))
	b.Stop()
	b.Run()
	wantLogins(t, b, "guest", "guest", true, true)
}
