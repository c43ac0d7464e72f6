package tokens

import (
	"encoding/json"
	"fmt"
	"net/http"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/kernel/control/users/oidc/oidctest"
)

// browser sends the console's requests, as if all nodes were behind one load balancer.
type browser struct {
	t      *testing.T
	header http.Header
}

func (b *browser) do(n *harness.Node, method, path string, body map[string]string) (status int, answer map[string]any) {
	b.t.Helper()
	api := harness.API{URL: "http://" + n.HTTP, Header: b.header}.With("Host", "mq.example.com")
	resp, err := api.Send(method, path, body)
	harness.Must(b.t, err)
	_ = json.Unmarshal([]byte(resp.Body), &answer) // some responses have no body
	if proof, ok := answer["csrf_token"].(string); ok {
		cookie, err := http.ParseSetCookie(resp.Header.Get("Set-Cookie"))
		harness.Must(b.t, err)
		b.header.Set("Cookie", cookie.Name+"="+cookie.Value)
		b.header.Set("X-CSRF-Token", proof)
	}
	return resp.Status, answer
}

// authorize starts a login and returns the body that finishes it.
func (b *browser) authorize(n *harness.Node, p *oidctest.Issuer, claims oidctest.Claims) map[string]string {
	b.t.Helper()
	flow := map[string]string{"provider": "oidc", "redirect_uri": "https://mq.example.com/"}
	status, answer := b.do(n, "POST", "/sso/start", flow)
	if status != http.StatusOK {
		b.t.Fatalf("start: got %d %v, want 200", status, answer)
	}

	flow["secret"] = answer["secret"].(string)
	flow["code"], flow["state"] = p.Authorize(answer["url"].(string), claims, nil)
	return flow
}

func (b *browser) expect(want int, n *harness.Node, method, path string, body map[string]string) {
	b.t.Helper()
	if status, answer := b.do(n, method, path, body); status != want {
		b.t.Fatalf("%s %s: got %d %v, want %d", method, path, status, answer, want)
	}
}

func (b *browser) awaitLoggedOut(n *harness.Node) {
	b.t.Helper()
	wait.Equal(wait.Within(b.t, 4*harness.Timeout), "the end of the session", http.StatusUnauthorized, func() int {
		status, _ := b.do(n, "GET", "/api/session", nil)
		return status
	})
}

func TestSingleSignOnWorksThroughAnyNode(t *testing.T) {
	t.Parallel()
	p := oidctest.Start(t)
	c := harness.StartCluster(t, harness.ClusterConfig{
		Nodes:      2,
		DataGroups: 1,
		Args:       append(issuerArgs(p.URL), "--oidc-client-id", "console"),
	})

	first, second := c.Nodes[0], c.Nodes[1]
	b := &browser{t, http.Header{}}
	flow := b.authorize(first, p, permitted("jti", "1"))

	stolen := b.authorize(first, p, permitted("jti", "2"))
	stolen["secret"] = flow["secret"]
	b.expect(http.StatusUnauthorized, second, "POST", "/sso/finish", stolen)
	b.expect(http.StatusUnauthorized, second, "POST", "/sso/finish",
		b.authorize(first, p, oidctest.Claims{"scope": "trivium.read:*/*"}))
	foreign := &browser{t, http.Header{"Sec-Fetch-Site": {"cross-site"}}}
	foreign.expect(http.StatusForbidden, second, "POST", "/sso/finish", flow)

	b.expect(http.StatusOK, second, "POST", "/sso/finish", flow)
	b.expect(http.StatusOK, first, "GET", "/api/session", nil)
	b.expect(http.StatusUnauthorized, first, "POST", "/sso/finish", flow)
	b.expect(http.StatusNoContent, first, "DELETE", "/api/session", nil)
	b.awaitLoggedOut(second)

	withShortTokens(t, func(lifetime time.Duration) error {
		flow := b.authorize(first, p, permitted("exp", time.Now().Add(lifetime).Unix()))
		if status, answer := b.do(first, "POST", "/sso/finish", flow); status != http.StatusOK {
			return fmt.Errorf("finish: got %d %v, want 200", status, answer)
		}
		return nil
	})
	b.awaitLoggedOut(second)
}

func TestFailedSingleSignOnsAreThrottled(t *testing.T) {
	_, b := start(t, "--oidc-client-id", "console")
	flow := map[string]string{"provider": "oidc", "redirect_uri": "https://mq.example.com/", "secret": "s", "state": "forged"}
	begin := time.Now()
	for range 5 {
		b.API().Anonymous().Expect(t, http.StatusUnauthorized, "POST", "/sso/finish", flow)
	}

	if took := time.Since(begin); took < 1250*time.Millisecond {
		t.Errorf("five failures took %v, want 250 ms each", took)
	}
}
