package tokens

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

// startWithProvider starts a broker and then npm's oidc-provider.
func startWithProvider(t *testing.T) (*harness.Provider, *harness.Broker) {
	p := harness.NewProvider(t)
	t.Parallel()
	b := harness.StartSTOMP(t, append(issuerArgs(p.URL), "--oidc-role-claims", "realm_access.roles",
		"--oidc-client-id", "trivium-console", "--oidc-client-secret", "console-secret", "--oidc-login-label", "Example SSO")...)
	p.Start("http://" + b.HTTP + "/")
	return p, b
}

func TestClientsSurviveRotationAndExpiryAtRealProvider(t *testing.T) {
	p, b := startWithProvider(t)
	token := func(lifetime time.Duration) string {
		token, err := p.Token(allScopes, lifetime)
		if err != nil {
			t.Error(err)
		}
		return token
	}

	old := token(time.Hour)
	open := make(map[string]*session)
	for name, dial := range dialers {
		open[name] = mustDial(t, dial, b.Addresses, old)
	}
	p.Rotate()
	for name, s := range open {
		if s.renew != nil {
			harness.Must(t, s.renew(token(time.Hour)))
		}
		if err := s.write("orders"); err != nil && s.ended != nil {
			t.Errorf("%s after the rotation: %v", name, err)
		}
	}

	var clients sync.WaitGroup
	defer clients.Wait()
	clients.Go(func() {
		eachDialer(t, func(t *testing.T, dial dialer) {
			if _, err := dial(t, b.Addresses, old); err == nil {
				t.Error("login with the removed key succeeded")
			}
			outlastToken(t, dial, b.Addresses, token)
		})
	})

	withShortTokens(t, func(lifetime time.Duration) error {
		c := newKafkaClient(t, b.Addresses, func() (string, error) { return p.Token(allScopes, lifetime) })
		return produceBeyond(t, c, lifetime)
	})
}

// produceBeyond produces for longer than a token lasts. The client must re-authenticate its connection.
func produceBeyond(t *testing.T, c *kafkaClient, lifetime time.Duration) error {
	ctx, cancel := context.WithTimeout(t.Context(), lifetime+3*harness.Timeout)
	defer cancel()
	produce := func() error { return c.ProduceSync(ctx, &kgo.Record{Topic: "orders"}).FirstErr() }
	if err := produce(); err != nil {
		return err
	}
	socket := c.producer.Load()
	end := time.Now().Add(lifetime + time.Second)
	for tick := time.Tick(100 * time.Millisecond); time.Now().Before(end); <-tick {
		if err := produce(); err != nil {
			return err
		}
	}

	if last := c.producer.Load(); last != socket {
		return fmt.Errorf("got Produce requests from %v and %v, want one connection", socket.LocalAddr(), last.LocalAddr())
	}
	return nil
}

// TestBrowserLogsInAtRealProvider runs integration/support/clients/console_sso.js.
func TestBrowserLogsInAtRealProvider(t *testing.T) {
	harness.NeedProgram(t, "chromium")
	harness.NeedNode(t, "playwright-core")
	p, b := startWithProvider(t)
	put(t, b.Addresses, "roles/operator",
		`{"tags":["management"],"permissions":[{"vhost":"/","configure":".*","write":".*","read":".*"}]}`)
	harness.Client(t, 5*time.Minute, "node", "console_sso.js", "http://"+b.HTTP, p.URL)
}
