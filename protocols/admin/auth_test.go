package admin

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/kernel/control/users"
	"github.com/trivium-mq/trivium/kernel/rules/auth"
	"github.com/trivium-mq/trivium/protocols/admin/request"
)

// slowLogins makes each login wait, as for its turn.
type slowLogins struct {
	request.Authenticator
	wait time.Duration
}

func (s slowLogins) Login(ctx context.Context, c auth.Credentials) (users.Account, error) {
	<-time.After(s.wait) // the test depends on elapsed time
	return s.Authenticator.Login(ctx, c)
}

func TestWaitForALoginDoesNotCountTowardsTheTimeouts(t *testing.T) {
	t.Parallel()
	const wait = 1500 * time.Millisecond
	n := start(t, func(b *request.Backend) { b.Logins = slowLogins{b.Logins, wait} })

	server := httptest.NewUnstartedServer(n.http.Handler)
	server.Config.ConnContext = n.http.ConnContext
	server.Config.ReadHeaderTimeout = time.Minute
	server.Config.ReadTimeout, server.Config.WriteTimeout = wait/2, wait/2
	server.Start()
	defer server.Close()

	body := "{" + strings.Repeat(" ", 32<<10) + "}" // more than net/http reads with the headers
	req, err := http.NewRequest(http.MethodPut, server.URL+"/api/queues/%2F/jobs", strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	req.SetBasicAuth("guest", "guest")

	resp, err := server.Client().Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()

	if text, _ := io.ReadAll(resp.Body); resp.StatusCode != http.StatusCreated {
		t.Errorf("a request with a body after a long login: got %s %s, want 201", resp.Status, text)
	}
}
