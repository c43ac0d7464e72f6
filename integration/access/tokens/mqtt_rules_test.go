package tokens

import (
	"crypto/tls"
	"net"
	"net/url"
	"slices"
	"testing"
	"time"

	mqtt "github.com/eclipse/paho.mqtt.golang"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/kernel/control/users/oidc/oidctest"
)

func TestMQTTRulesHoldForTokensAndCertificates(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	p, ca := oidctest.Start(t), harness.NewAuthority(t)
	b, secure := harness.StartSecure(t, ca, append(issuerArgs(p.URL), "--oidc-role-claims", "roles",
		"--mqtt-client-auth", "require", "--client-ca-file", ca.CA,
		"--client-ca-tenants", "/", "--client-ca-roles", "operator")...)

	put(t, b.Addresses, "roles/operator", `{"permissions":[{"vhost":"/","configure":"","write":"","read":"","mqtt":[
		{"effect":"allow","access":"readwrite","filter":"dev/{username}/#"},{"effect":"deny","access":"readwrite","filter":"dev/+/key"}]}]}`)
	withToken := func(claims oidctest.Claims) func(*mqtt.ClientOptions) {
		return func(o *mqtt.ClientOptions) { o.SetUsername("any").SetPassword(p.Token(claims)) }
	}
	logins := map[string]func(*mqtt.ClientOptions){
		"scopes": withToken(oidctest.Claims{
			"sub": "d.1",
			"scope": allScopes +
				" trivium.mqtt:allow:readwrite:%2F/dev/{sub}/# trivium.mqtt:deny:readwrite:%2F/dev/+/key",
		}),
		"role": withToken(oidctest.Claims{"sub": "d.1", "roles": []string{"operator"}}),
		"certificate": func(o *mqtt.ClientOptions) {
			o.SetCustomOpenConnectionFn(func(*url.URL, mqtt.ClientOptions) (net.Conn, error) {
				return tls.Dial("tcp", secure.MQTT, ca.Trust("d.1"))
			})
		},
	}

	const last = "dev/d.1/last"
	publishAll := func(c mqtt.Client) {
		for _, topic := range []string{"dev/d/1/state", "dev/d2/state", "dev/d.1/key", "dev/d.1/state", last} {
			harness.WaitToken(t, c.Publish(topic, 1, false, "x"))
		}
	}

	check := func(what string, from, to mqtt.Client) {
		topics := make(chan string, 16)
		harness.WaitToken(t, to.Subscribe("#", 1, func(_ mqtt.Client, m mqtt.Message) { topics <- m.Topic() }))
		publishAll(from)
		var got []string
		for !slices.Contains(got, last) {
			select {
			case topic := <-topics:
				got = append(got, topic)
			case <-time.After(harness.Timeout):
				t.Fatalf("%s: got %q, want also %s", what, got, last)
			}
		}

		if want := []string{"dev/d.1/state", last}; !slices.Equal(got, want) {
			t.Errorf("%s: got %q, want %q", what, got, want)
		}
		harness.WaitToken(t, to.Unsubscribe("#"))
	}

	root := b.DialMQTT(t, "root", withToken(permitted("sub", "root")))
	for name, login := range logins {
		device := b.DialMQTT(t, name, login, func(o *mqtt.ClientOptions) { o.SetCleanSession(false) })
		check("read with "+name, root, device)
		check("written with "+name, device, root)
	}
}
