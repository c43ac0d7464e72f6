package security

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	mqtt "github.com/eclipse/paho.mqtt.golang"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
)

const mosquittoACL = `topic read public/#

user operator
topic devices/#
topic deny devices/+/key

pattern read devices/%u/#
pattern read clients/%c
`

func TestMosquittoUsersKeepTheirPasswordsAndLimits(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	harness.NeedProgram(t, "mosquitto_passwd")
	dir := t.TempDir()

	passwords := writeFile(t, filepath.Join(dir, "passwd"), nil)
	acl := writeFile(t, filepath.Join(dir, "acl"), []byte(mosquittoACL))
	for user, hash := range map[string]string{"d1": "sha512-pbkdf2", "operator": "sha512", "boss": "sha512", "taken": "sha512"} {
		harness.Client(t, harness.Timeout, "mosquitto_passwd", "-H", hash, "-b", passwords, user, "old-"+user)
	}
	b := harness.Start(t, "--access-anonymous-user", "visitor")
	g := guest(b.Addresses)
	boss := addUser(t, g, "boss", "administrator", "%2F")
	addUser(t, g, "taken", "", "%2F")
	migrate := []string{
		"migrate", "mosquitto", "--url", "http://" + b.HTTP, "--password-file", passwords,
		"--acl-file", acl, "--anonymous-user", "visitor",
	}

	harness.ExpectOutput(t, 0, append(migrate, "--dry-run"), "would import 3 users")
	g.Expect(t, 404, "GET", "users/d1", "")
	harness.ExpectOutput(t, 0, migrate, "imported 3 users", "user boss is left out", "user taken is left out")
	harness.ExpectOutput(t, 0, append(migrate, "--replace"), "imported 4 users", "user boss is left out")
	boss.Expect(t, 200, "GET", "users", "")

	// The hashes survive an export.
	exported := g.Expect(t, 200, "GET", "definitions", "")
	g.Expect(t, 204, "DELETE", "users/d1", "")
	g.Expect(t, 204, "POST", "definitions", exported)

	for user, filters := range map[string]map[string]bool{
		"d1": {
			"devices/d1/#":          true,
			"clients/id-d1":         true,
			"$share/g/devices/d1/x": true,
			"$share/g/devices/d2/x": false,
			"$share/g/devices/+/x":  false,
			"$share/g/public/a":     false,
			"#":                     true,
		},
		"taken":    {"$share/g/devices/taken/x": true, "$share/g/devices/d1/x": false},
		"operator": {"$share/g/devices/+/state": true, "$share/g/devices/operator/key": false, "$share/g/devices/#": false},
		"":         {"$share/g/public/#": true, "$share/g/clients/id-": true, "$share/g/devices/visitor/x": false},
	} {
		c := b.DialMQTT(t, "id-"+user, as(user, "old-"+user))
		for filter, want := range filters {
			token := c.Subscribe(filter, 1, nil)
			harness.WaitToken(t, token)
			for _, code := range token.(*mqtt.SubscribeToken).Result() {
				if got := code == 1; got != want {
					t.Errorf("%q subscribes to %s: got allowed %t, want %t", user, filter, got, want)
				}
			}
		}
	}

	if _, _, err := b.OpenMQTT("intruder", as("d1", "wrong")); err == nil {
		t.Error("wrong password: got a connection, want a refusal")
	}
}

// BenchmarkMosquittoImport imports 100,000 users, of which a tenth have ACL lines of their own, and
// then imports them again.
func BenchmarkMosquittoImport(b *testing.B) {
	const hash = "$7$101$wet3oQqNfdyltN9i$3GSoiaa2mJK/SDOg4lr7RgcwgVIzG8HJwDwFbjVG0/zxxf85Muy1kB3gFxXk+i9F4gQiJPiuK3UryDJxG2x2bQ=="
	var passwords, acl strings.Builder
	acl.WriteString("pattern devices/%u/#\n")
	for i := range 100_000 {
		fmt.Fprintf(&passwords, "d%d:%s\n", i, hash)
		if i%10 == 0 {
			fmt.Fprintf(&acl, "user d%d\ntopic read gateways/%d/#\n", i, i)
		}
	}

	dir := b.TempDir()
	harness.Must(b, os.WriteFile(dir+"/passwd", []byte(passwords.String()), 0o600))
	harness.Must(b, os.WriteFile(dir+"/acl", []byte(acl.String()), 0o600))
	node := harness.Start(b, "--audit-output", dir+"/audit")
	for _, unit := range []string{"s/import", "s/repeat"} {
		begin := time.Now()
		out, _ := harness.Command(b, 10*time.Minute, "migrate", "mosquitto",
			"--url", "http://"+node.HTTP, "--password-file", dir+"/passwd", "--acl-file", dir+"/acl")
		if !strings.Contains(out, "imported 100000 users") {
			b.Fatalf("got %s, want 100000 users", out)
		}
		b.ReportMetric(time.Since(begin).Seconds(), unit)
	}
	node.DialMQTT(b, "last", as("d99999", "secret"))
}
