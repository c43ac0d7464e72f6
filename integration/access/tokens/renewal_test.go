package tokens

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/kernel/control/users/oidc/oidctest"
)

// withShortTokens calls try with ever longer token lifetimes until it succeeds, because a stall of the
// machine can take longer than any of them.
func withShortTokens(t *testing.T, try func(lifetime time.Duration) error) {
	t.Helper()
	var err error
	for _, lifetime := range []time.Duration{4 * time.Second, 15 * time.Second, 45 * time.Second} {
		if err = try(lifetime); err == nil {
			return
		}
		t.Logf("with tokens that last %v: %v", lifetime, err)
	}
	t.Fatal(err)
}

// outlastToken opens two connections with a short token and renews one, if the protocol can. It
// returns the reason with which the other one ends. The renewed one must still work then.
func outlastToken(t *testing.T, dial dialer, at harness.Addresses, token func(lifetime time.Duration) string) (reason string) {
	withShortTokens(t, func(lifetime time.Duration) error {
		short := token(lifetime)
		renewed, err := dial(t, at, short)

		if err != nil || renewed.ended == nil {
			return err
		}
		expiring, err := dial(t, at, short)
		if err == nil && renewed.renew != nil {
			err = renewed.renew(token(time.Hour))
		}
		if err != nil {
			return err
		}
		select {
		case reason = <-expiring.ended:
		case <-time.After(lifetime + harness.Timeout):
			return errors.New("the connection has outlived its token")
		}

		if _, err := dial(t, at, short); !errors.Is(err, errRefused) {
			t.Errorf("login after the first connection has ended: got %v, want the token refused", err)
		}

		if renewed.renew == nil {
			return nil
		}
		return renewed.write("orders")
	})
	return reason
}

func TestExpiryEndsConnectionsUnlessRenewed(t *testing.T) {
	p, b := start(t)
	eachDialer(t, func(t *testing.T, dial dialer) {
		reason := outlastToken(t, dial, b.Addresses, func(lifetime time.Duration) string {
			return p.Token(permitted("exp", time.Now().Add(lifetime).Unix()))
		})
		for protocol, want := range map[string]string{
			"AMQP_0": "(320)",
			"AMQP_1": "amqp:connection:forced",
			"MQTT_5": "DISCONNECT 0x87",
			"STOMP":  "CONNECTION_FORCED",
		} {
			if strings.Contains(t.Name(), protocol) && !strings.Contains(reason, want) {
				t.Errorf("reason: got %q, want %q", reason, want)
			}
		}
	})
}

func TestRenewalKeepsTheSubjectAndReplacesPermissions(t *testing.T) {
	p, b := start(t)
	token := p.Token(permitted("jti", "1"))
	eachDialer(t, func(t *testing.T, dial dialer) {
		s := mustDial(t, dial, b.Addresses, token)
		if s.renew == nil {
			return
		}
		harness.Must(t, s.write("invoices"))
		harness.Must(t, s.renew(p.Token(oidctest.Claims{"scope": "trivium.write:*/*/orders trivium.configure:*/orders"})))
		harness.Must(t, s.write("orders"))

		if s.write("invoices") == nil {
			t.Error("a permission of the previous token is still in force")
		}

		for name, next := range map[string]string{
			"another user": p.Token(permitted("sub", "bob")),
			"wrong signature": p.BadTokens(permitted("jti",
				"2"))["wrong signature"],
			"no token": "guest",
		} {
			s := mustDial(t, dial, b.Addresses, token)
			if s.renew(next) == nil {
				t.Errorf("renewal with %s succeeded, want it refused", name)
			}
			harness.Receive(t, s.ended)
		}
	})
}
