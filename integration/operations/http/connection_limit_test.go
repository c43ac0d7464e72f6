package http

import (
	"bufio"
	"encoding/base64"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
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
}

// keptConnection is a connection on which a test sends raw requests.
type keptConnection struct {
	net.Conn
	responses *bufio.Reader
}

// beginPublish sends a publish of two bytes as a user with the password secret, or only its first part.
func beginPublish(t *testing.T, at harness.Addresses, user, tenant, body string) keptConnection {
	t.Helper()
	c, err := net.Dial("tcp", at.HTTP)
	harness.Must(t, err)
	t.Cleanup(func() { _ = c.Close() })

	login := base64.StdEncoding.EncodeToString([]byte(user + ":secret"))
	_, err = fmt.Fprintf(
		c,
		"POST /api/publish/%s?mqtt_topic=a HTTP/1.1\r\nHost: localhost\r\nAuthorization: Basic %s\r\nContent-Length: 2\r\n\r\n%s",
		tenant,
		login,
		body,
	)
	harness.Must(t, err)
	return keptConnection{c, bufio.NewReader(c)}
}

// status returns the status of the next response, or 0 if the broker closes the connection.
func (c keptConnection) status(t *testing.T) int {
	t.Helper()
	harness.Must(t, c.SetReadDeadline(time.Now().Add(harness.Timeout)))
	response, err := http.ReadResponse(c.responses, nil)
	if errors.Is(err, os.ErrDeadlineExceeded) {
		t.Fatal("got no response, and the connection is still open")
	}

	if err != nil {
		return 0
	}

	harness.Must(t, response.Body.Close())
	return response.StatusCode
}

// startWithTwoTenants returns a broker with the tenants fleet and shop, each with a publisher of the same name.
func startWithTwoTenants(t *testing.T, args ...string) *harness.Broker {
	b := harness.StartAlone(t, args...)
	for _, name := range []string{"fleet", "shop"} {
		b.API().Must(t, "PUT", "vhosts/"+name, nil)
		b.API().Must(t, "PUT", "users/"+name, `{"password":"secret","tags":""}`)
		b.API().Must(t, "PUT", "permissions/"+name+"/"+name, `{"configure":"","write":".*","read":""}`)
	}
	return b
}

func TestIdleConnectionsKeepNobodyOut(t *testing.T) {
	for _, limit := range []string{"--http-max-connections", "--connections-max"} {
		t.Run(limit, func(t *testing.T) {
			b := startWithTwoTenants(t, limit, "20")

			var kept []keptConnection
			for i := range 50 {
				kept = append(kept, beginPublish(t, b.Addresses, "fleet", "fleet", "on"))
				if got := kept[i].status(t); got != http.StatusOK {
					t.Fatalf("publisher %d: got status %d, want 200", i, got)
				}
			}

			if got := kept[0].status(t); got != 0 {
				t.Errorf("the longest idle connection: got status %d, want it closed", got)
			}
			harness.ExpectOutput(t, 0, []string{"user", "delete", "fleet", "--url", "http://" + b.HTTP})
		})
	}
}

func TestBusyPublishersLeaveRoomForOperatorsAndOtherTenants(t *testing.T) {
	const limit = 20
	b := startWithTwoTenants(t, "--http-max-connections", fmt.Sprint(limit))

	var uploads []keptConnection
	for range 2 * limit {
		uploads = append(uploads, beginPublish(t, b.Addresses, "fleet", "fleet", "o"))
	}
	wait.AtLeast(t, "open connections", 2*limit, func() float64 {
		open, _ := harness.SumSeries(b.API().Must(t, "GET", "/metrics", nil), `trivium_listener_connections{listener="http"}`)
		return open
	})

	harness.ExpectOutput(t, 0, []string{"user", "list", "--url", "http://" + b.HTTP}, "fleet")
	if got := beginPublish(t, b.Addresses, "shop", "shop", "on").status(t); got != http.StatusOK {
		t.Errorf("the publisher of another tenant: got status %d, want 200", got)
	}

	for _, c := range uploads {
		_, _ = c.Write([]byte("n")) // on a slow machine, one that waited may have been refused
	}
	for i, c := range uploads {
		if got := c.status(t); got != http.StatusOK && got != http.StatusServiceUnavailable {
			t.Errorf("upload %d: got status %d, want 200, or 503 after a long wait", i, got)
		}
	}
}

func TestPublishersWithAnAdministratorsLoginLeaveItRoomAtAnyFormOfThePath(t *testing.T) {
	const limit = 20
	for _, path := range []string{"exchanges/%2F/amq.default/publish/", "%70ublish/%2F?mqtt_topic=a"} {
		b := harness.StartAlone(t, "--http-max-connections", fmt.Sprint(limit))
		login := base64.StdEncoding.EncodeToString([]byte("guest:guest"))

		for range 2 * limit {
			c, err := net.Dial("tcp", b.HTTP)
			harness.Must(t, err)
			t.Cleanup(func() { _ = c.Close() })

			_, err = fmt.Fprintf(c, "POST /api/%s HTTP/1.1\r\nHost: localhost\r\nAuthorization: Basic %s\r\nContent-Length: 2\r\n\r\n{",
				path, login)
			harness.Must(t, err)
		}

		wait.AtLeast(t, "open connections", 2*limit, func() float64 {
			open, _ := harness.SumSeries(b.API().Must(t, "GET", "/metrics", nil), `trivium_listener_connections{listener="http"}`)
			return open
		})

		harness.ExpectOutput(t, 0, []string{"user", "list", "--url", "http://" + b.HTTP}, "guest")
	}
}
