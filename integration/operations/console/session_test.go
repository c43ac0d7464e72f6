package console

import (
	"encoding/json"
	"net/http"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

const csrfHeader = "X-CSRF-Token"

// logIn exchanges the basic credentials of c for a session.
func logIn(t *testing.T, c harness.API) harness.API {
	t.Helper()
	resp, err := c.Send("POST", "session", nil)
	harness.Must(t, err)
	cookies := (&http.Response{Header: resp.Header}).Cookies()
	if resp.Status != http.StatusOK || len(cookies) != 1 ||
		!cookies[0].HttpOnly || cookies[0].SameSite != http.SameSiteStrictMode {
		t.Fatalf("login: got %d %s with cookies %v, want 200 with an HttpOnly, SameSite=Strict cookie",
			resp.Status, resp.Body, cookies)
	}

	var session struct {
		Token string `json:"csrf_token"`
	}
	harness.Must(t, json.Unmarshal([]byte(resp.Body), &session))
	return c.Anonymous().With("Cookie", cookies[0].Name+"="+cookies[0].Value).With(csrfHeader, session.Token)
}

func TestSessionNeedsCookieAndToken(t *testing.T) {
	t.Parallel()
	session, other := logIn(t, guest()), logIn(t, guest())
	queue := "queues/%2F/" + harness.Name("csrf")
	for name, forged := range map[string]harness.API{
		"no token":                session.With(csrfHeader, ""),
		"no cookie":               session.With("Cookie", ""),
		"another session's token": session.With(csrfHeader, other.Header.Get(csrfHeader)),
	} {
		for _, method := range []string{"PUT", "GET"} {
			if got := forged.Status(t, method, queue); got != http.StatusUnauthorized {
				t.Errorf("%s with %s: got %d, want 401", method, name, got)
			}
		}
	}

	session.With("Sec-Fetch-Site", "cross-site").Expect(t, http.StatusForbidden, "PUT", queue, "")
	session.Expect(t, http.StatusCreated, "PUT", queue, "")
	session.Expect(t, http.StatusUnauthorized, "POST", "session", "") // a session cannot extend itself

	session.Expect(t, http.StatusNoContent, "DELETE", "session", "")
	resp, err := session.Send("GET", queue, nil)
	harness.Must(t, err)
	if resp.Status != http.StatusUnauthorized || resp.Header.Get("WWW-Authenticate") != "" {
		t.Errorf("after logout: got %d %s with headers %v, want 401 without a challenge", resp.Status, resp.Body, resp.Header)
	}
	other.Expect(t, http.StatusOK, "GET", queue, "")
}

func TestSessionFollowsUserChanges(t *testing.T) {
	t.Parallel()
	user, name := addUser(t, ".*")
	session := logIn(t, user)
	session.Expect(t, http.StatusOK, "GET", "queues", "")
	session.Expect(t, http.StatusUnauthorized, "GET", "history", "")

	guest().Expect(t, http.StatusNoContent, "PUT", "users/"+name, `{"keep_password":true,"tags":"monitoring"}`)
	session.Expect(t, http.StatusOK, "GET", "history", "")

	guest().Expect(t, http.StatusNoContent, "PUT", "users/"+name, `{"keep_password":true,"tags":""}`)
	session.Expect(t, http.StatusUnauthorized, "GET", "queues", "")
	user.Expect(t, http.StatusUnauthorized, "POST", "session", "")

	guest().Expect(t, http.StatusNoContent, "PUT", "users/"+name, `{"password":"changed","tags":"management"}`)
	session.Expect(t, http.StatusUnauthorized, "GET", "queues", "")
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
	active.Expect(t, http.StatusCreated, "PUT", "queues/%2F/q", `{"durable":true}`)
	active.Expect(t, http.StatusOK, "POST", "exchanges/%2F/amq.default/publish",
		`{"routing_key":"q","payload":"m","payload_encoding":"string","properties":{}}`)
	ended.Expect(t, http.StatusNoContent, "DELETE", "session", "")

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
		active.URL, ended.URL = n.API().URL, n.API().URL
		for _, path := range []string{"logs/%2F/q/messages", "cluster"} {
			wait.For(t, "the session is accepted and the logout is in effect for "+path, func() bool {
				return active.Status(t, "GET", path) == http.StatusOK && ended.Status(t, "GET", path) == http.StatusUnauthorized
			})
		}

		if page := harness.Get[browsePage](t, active, "logs/%2F/q/messages"); page.payloads() != "m" {
			t.Errorf("messages through node %d: got %q, want m", n.ID, page.payloads())
		}
	}

	next.Kill()
	logIn(t, basic(survivor.HTTP, "guest", "guest")).Expect(t, http.StatusOK, "GET", "cluster", "")
}
