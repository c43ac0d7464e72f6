package tokens

import (
	"net/http"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/kernel/control/users/oidc/oidctest"
)

func TestTokenWithoutATagPublishesOverHTTP(t *testing.T) {
	p, b := start(t)
	token := p.Token(oidctest.Claims{"scope": "trivium.write:%2F/amq.topic/{sub}"})
	api := b.API().With("Authorization", bearer(token))

	api.Expect(t, http.StatusOK, "POST", "publish/%2F?mqtt_topic=alice", "on")
	api.Expect(t, http.StatusForbidden, "POST", "publish/%2F?mqtt_topic=bob", "on")
	harness.ExpectOutput(t, 0, []string{"pub", "-p", "http", "-s", b.HTTP, "--token", token, "--to", "mqtt", "alice", "off"})
}
