package http

import (
	"bufio"
	"fmt"
	"net"
	"net/http"
	"testing"

	"github.com/trivium-mq/trivium/integration/harness"
	"github.com/trivium-mq/trivium/integration/wait"
)

func TestFailingLoginsDoNotCountAgainstTheConnectionLimit(t *testing.T) {
	t.Parallel()
	b := harness.Start(t, "--http-max-connections", "2")
	send := func(user, password string) net.Conn {
		c, err := net.Dial("tcp", b.HTTP)
		harness.Must(t, err)
		t.Cleanup(func() { _ = c.Close() })

		req, err := http.NewRequest(http.MethodGet, "http://"+b.HTTP+"/api/whoami", nil)
		harness.Must(t, err)
		req.SetBasicAuth(user, password)
		harness.Must(t, req.Write(c))
		return c
	}
	status := func(c net.Conn) int {
		resp, err := http.ReadResponse(bufio.NewReader(c), nil)
		harness.Must(t, err)
		harness.Must(t, resp.Body.Close())
		return resp.StatusCode
	}

	var failing []net.Conn
	for i := range 20 {
		failing = append(failing, send(fmt.Sprint("retired", i), "old"))
	}
	valid := send("guest", "guest")
	if got := status(valid); got != http.StatusOK {
		t.Errorf("a valid login beside failing ones: got status %d, want 200", got)
	}
	for _, c := range failing {
		if got := status(c); got != http.StatusUnauthorized {
			t.Errorf("a failing login: got status %d, want 401", got)
		}
	}

	status(send("guest", "guest"))
	if got := status(send("guest", "guest")); got != http.StatusServiceUnavailable {
		t.Errorf("a third login: got status %d, want 503", got)
	}
	harness.Must(t, valid.Close())
	wait.Equal(t, "a login after another has ended", http.StatusOK, func() int { return status(send("guest", "guest")) })
}
