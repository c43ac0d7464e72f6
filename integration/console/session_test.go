package console

import (
	"encoding/json"
	"net/http"
	"testing"

	"github.com/trivium-mq/trivium/integration/harness"
	"github.com/trivium-mq/trivium/integration/slow"
)

const csrfHeader = "X-CSRF-Token"

// logIn exchanges the basic credentials of c for a session.
func logIn(t *testing.T, c client) client {
	t.Helper()
	resp, body := c.do(t, "POST", "session", "")
	cookies := resp.Cookies()
	if resp.StatusCode != http.StatusOK || len(cookies) != 1 || !cookies[0].HttpOnly || cookies[0].SameSite != http.SameSiteStrictMode {
		t.Fatalf("login: got %d %s with cookies %v, want 200 with an HttpOnly, SameSite=Strict cookie", resp.StatusCode, body, cookies)
	}
	var session struct {
		Token string `json:"csrf_token"`
	}
	harness.Must(t, json.Unmarshal([]byte(body), &session))
	return c.with("Authorization", "").with("Cookie", cookies[0].Name+"="+cookies[0].Value).with(csrfHeader, session.Token)
}

func TestSessionNeedsCookieAndToken(t *testing.T) {
	t.Parallel()
	session, other := logIn(t, guest()), logIn(t, guest())
	queue := "queues/%2F/" + harness.Name("csrf")
	for name, forged := range map[string]client{
		"no token":                session.with(csrfHeader, ""),
		"no cookie":               session.with("Cookie", ""),
		"another session's token": session.with(csrfHeader, other.header.Get(csrfHeader)),
	} {
		for _, method := range []string{"PUT", "GET"} {
			if got := forged.status(t, method, queue); got != http.StatusUnauthorized {
				t.Errorf("%s with %s: got %d, want 401", method, name, got)
			}
		}
	}
	session.with("Sec-Fetch-Site", "cross-site").expect(t, http.StatusForbidden, "PUT", queue, "")
	session.expect(t, http.StatusCreated, "PUT", queue, "")
	session.expect(t, http.StatusUnauthorized, "POST", "session", "") // a session cannot extend itself

	session.expect(t, http.StatusNoContent, "DELETE", "session", "")
	if resp, body := session.do(t, "GET", queue, ""); resp.StatusCode != http.StatusUnauthorized || resp.Header.Get("WWW-Authenticate") != "" {
		t.Errorf("after logout: got %d %s with headers %v, want 401 without a challenge", resp.StatusCode, body, resp.Header)
	}
	other.expect(t, http.StatusOK, "GET", queue, "")
}

func TestSessionFollowsUserChanges(t *testing.T) {
	t.Parallel()
	user, name := addUser(t, ".*")
	session := logIn(t, user)
	session.expect(t, http.StatusOK, "GET", "queues", "")
	session.expect(t, http.StatusUnauthorized, "GET", "history", "")

	guest().expect(t, http.StatusNoContent, "PUT", "users/"+name, `{"keep_password":true,"tags":"monitoring"}`)
	session.expect(t, http.StatusOK, "GET", "history", "")

	guest().expect(t, http.StatusNoContent, "PUT", "users/"+name, `{"keep_password":true,"tags":""}`)
	session.expect(t, http.StatusUnauthorized, "GET", "queues", "")
	user.expect(t, http.StatusUnauthorized, "POST", "session", "")

	guest().expect(t, http.StatusNoContent, "PUT", "users/"+name, `{"password":"changed","tags":"management"}`)
	session.expect(t, http.StatusUnauthorized, "GET", "queues", "")
}

// Logins and logouts apply on every node and survive a failover. Without a quorum, an
// operator can still log in and view the cluster.
func TestSessionInCluster(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	cluster := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3, Guest: true})
	harness.Must(t, cluster.WaitHealthy(3*harness.Timeout))
	leader, err := cluster.Leader(3 * harness.Timeout)
	harness.Must(t, err)
	follower := basic(cluster.Nodes[leader.ID%3].HTTP, "guest", "guest")
	active, ended := logIn(t, follower), logIn(t, follower)
	active.expect(t, http.StatusCreated, "PUT", "queues/%2F/q", `{"durable":true}`)
	active.expect(t, http.StatusOK, "POST", "exchanges/%2F/amq.default/publish", `{"routing_key":"q","payload":"m","payload_encoding":"string","properties":{}}`)
	ended.expect(t, http.StatusNoContent, "DELETE", "session", "")

	leader.Kill()
	next, err := cluster.NextLeader(leader, 3*harness.Timeout)
	harness.Must(t, err)
	var survivor *harness.Node
	for _, n := range cluster.Nodes {
		if n == leader {
			continue
		}
		if n != next {
			survivor = n
		}
		active.addr, ended.addr = n.HTTP, n.HTTP
		for _, path := range []string{"logs/%2F/q/messages", "cluster"} {
			harness.Wait(t, 3*harness.Timeout, "the session is accepted and the logout is in effect for "+path, func() bool {
				return active.status(t, "GET", path) == http.StatusOK && ended.status(t, "GET", path) == http.StatusUnauthorized
			})
		}
		if page := get[browsePage](t, active, "logs/%2F/q/messages"); page.payloads() != "m" {
			t.Errorf("messages through node %d: got %q, want m", n.ID, page.payloads())
		}
	}

	next.Kill()
	logIn(t, basic(survivor.HTTP, "guest", "guest")).expect(t, http.StatusOK, "GET", "cluster", "")
}
