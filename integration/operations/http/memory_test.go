package http

import (
	"bufio"
	"encoding/base64"
	"fmt"
	"io"
	"net"
	"net/http"
	"regexp"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/protocols/admin/api"
)

func (a account) api() harness.API { return a.admin.As(a.name, "secret") }

// send starts a request on a connection of its own and does not read the response. length is the
// Content-Length, which may exceed the body. The caller closes the connection.
func send(t *testing.T, u harness.API, method, path, body string, length int) net.Conn {
	t.Helper()
	conn, err := net.Dial("tcp", strings.TrimPrefix(u.URL, "http://"))
	harness.Must(t, err)

	harness.Must(t, conn.SetDeadline(time.Now().Add(time.Minute)))
	_, err = fmt.Fprintf(conn, "%s %s HTTP/1.1\r\nHost: localhost\r\nAuthorization: Basic %s\r\nContent-Length: %d\r\n\r\n",
		method, path, base64.StdEncoding.EncodeToString([]byte(u.User+":"+u.Password)), length)
	harness.Must(t, err)
	go func() { _, _ = io.Copy(conn, io.LimitReader(strings.NewReader(body), int64(length))) }() // the node may close early
	return conn
}

// statusOf reads the header of a response and none of its body.
func statusOf(t *testing.T, conn net.Conn) int {
	t.Helper()
	resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
	harness.Must(t, err)
	return resp.StatusCode
}

// withHeader returns a request body that has value as a message header.
func withHeader(value string) string {
	return `{"routing_key":"k","payload":"","payload_encoding":"string","properties":{"headers":{"h":` + value + `}}}`
}

// manyObjects returns a JSON array of about size bytes.
func manyObjects(size int) string { return "[" + strings.Repeat(`{"":0},`, size/7) + "0]" }

var pathParameter = regexp.MustCompile(`\{\w+\}`)

// fillRoute returns the target of a request for a path of an operation. Its parameters name the objects called "big"
// in vhost, except in a DELETE.
func fillRoute(op *api.Declaration, path, vhost string) string {
	path = pathParameter.ReplaceAllStringFunc(path, func(name string) string {
		switch {
		case name == "{vhost}" && (op.Method() != http.MethodDelete || op.Tenant == api.OwnTenant):
			return vhost
		case op.Method() == http.MethodDelete:
			return "missing"
		}
		return "big"
	})

	if _, truncates := op.Request.FieldByName("Truncate"); truncates {
		path += "?truncate=8388608"
	}
	return path
}

func TestNoRouteExhaustsMemory(t *testing.T) {
	slow.Skip(t)
	const limit = 1536 << 20
	b := harness.Start(t, "--memory-limit", fmt.Sprint(limit))
	owner, neighbour := newAccount(t, b.Addresses, ""), newAccount(t, b.Addresses, "")
	root := owner.admin
	root.Must(t, "PUT", "/api/users/"+owner.name, `{"password":"secret","tags":"administrator"}`)
	root.Must(t, "PUT", "/api/users/stranger", `{"password":"secret","tags":"management"}`)
	root.Must(t, "PUT", "/api/permissions/"+owner.name+"/stranger", `{"configure":"","write":"","read":""}`)

	// JSON needs six bytes for each byte of this payload.
	_, ch := owner.channel(t)
	harness.Must(t, ch.Confirm(false))
	harness.Must(t, ch.ExchangeDeclare("big", "fanout", true, false, false, false, nil))
	harness.Declare(t, ch, "big")
	harness.PublishConfirmed(t, ch, "", "big", amqp.Publishing{Body: []byte(strings.Repeat("\x01", 8<<20))})

	_, other := neighbour.channel(t)
	harness.Must(t, other.Confirm(false))
	harness.Declare(t, other, "jobs")
	othersAreServed := func(t *testing.T) {
		t.Helper()
		harness.PublishConfirmed(t, other, "", "jobs", amqp.Publishing{Body: []byte("x")})
		for _, path := range []string{"/health/ready", "/api/logs/" + neighbour.name + "/jobs/messages?count=1"} {
			neighbour.api().Must(t, "GET", path, "")
		}
	}

	wide := withHeader(manyObjects(31 << 20))
	nested := withHeader(strings.Repeat("[", 9000) + strings.Repeat("]", 9000))
	bodies := []string{wide, withHeader(manyObjects(60 << 10)), nested}
	for name, u := range map[string]harness.API{"without rights": root.As("stranger", "secret"), "with rights": owner.api()} {
		t.Run(name, func(t *testing.T) {
			for route, op := range routesWithLogin() {
				method, template, _ := strings.Cut(route, " ")
				path := fillRoute(op, template, owner.name)
				for _, body := range bodies {
					conn := send(t, u, method, path, body, len(body))
					if status := statusOf(t, conn); status == http.StatusInternalServerError {
						t.Errorf("%s with %d bytes: got status %d", route, len(body), status)
					}
					conn.Close()
				}

				get := "{}"
				if op == api.GetMessages.Declaration {
					get = `{"count":1,"ackmode":"ack_requeue_true","encoding":"auto"}`
				}
				var open []net.Conn
				for range 20 {
					open = append(open, send(t, u, method, path, get, len(get)))
					if len(open) == 1 {
						statusOf(t, open[0])
					}
				}

				for _, length := range []int{len(wide), len(wide), len(wide), 1 << 30} {
					open = append(open, send(t, u, method, path, wide[:100<<10], length)) // the rest never arrives
				}
				othersAreServed(t)
				for _, conn := range open {
					conn.Close()
				}

				if _, peak, _ := b.Memory(); peak > limit/2 {
					t.Fatalf("%s: peak memory %d MiB, want at most %d", route, peak>>20, limit/2>>20)
				}
			}
		})
	}

	t.Run("backlog of one user", func(t *testing.T) {
		path := fillRoute(api.BrowseMessages.Declaration, api.BrowseMessages.Paths()[0], owner.name)
		for i := range 600 {
			conn := send(t, owner.api(), "GET", path, "", 0)
			defer conn.Close()
			if i < 2 {
				statusOf(t, conn)
			}
		}

		othersAreServed(t)
		owner.api().Must(t, "GET", "/api/health/checks/alarms", "")
		neighbour.api().Must(t, "GET", "/metrics", "")
		neighbour.api().Must(t, "GET", "/metrics/per-object", "")
		neighbour.api().Must(t, "POST", "/api/exchanges/"+neighbour.name+"/amq.default/publish",
			`{"routing_key":"jobs","properties":{},"payload_encoding":"string","payload":"`+strings.Repeat("x", 15<<20)+`"}`)
	})

	_, peak, _ := b.Memory()
	t.Logf("peak memory %d MiB", peak>>20)
	if peak > limit/2 {
		t.Errorf("peak memory %d MiB, want at most %d", peak>>20, limit/2>>20)
	}
}

func TestPublishIsAuthorizedBeforeItsBodyIsRead(t *testing.T) {
	t.Parallel()
	a := newAccount(t, shared, "")

	path := "/api/exchanges/" + a.name + "/amq.direct/publish"
	wide := withHeader(manyObjects(4 << 20))
	if status, answer := a.api().Call(t, "POST", path, wide); status != 413 {
		t.Errorf("a header of many objects: got %d %s, want 413", status, answer)
	}

	a.admin.Must(t, "PUT", "/api/permissions/"+a.name+"/"+a.name, `{"configure":"","write":"","read":""}`)
	conn := send(t, a.api(), "POST", path, "", 31<<20)
	defer conn.Close()
	if status := statusOf(t, conn); status != 401 {
		t.Errorf("without permission and before the body: got %d, want 401", status)
	}
}

func TestLargeHeaderTableIsCutInResponses(t *testing.T) {
	t.Parallel()
	topic := harness.Name("headers")
	shared.API().Must(t, "PUT", "/api/topics/%2F/"+topic, "")
	r := &kgo.Record{Topic: topic, Value: []byte("x")}
	for i := range 50_000 {
		r.Headers = append(r.Headers, kgo.RecordHeader{Key: fmt.Sprint(i), Value: []byte{1}})
	}
	harness.Must(t, shared.DialKafka(t).ProduceSync(t.Context(), r).FirstErr())
	got := shared.API().Must(t, "GET", "/api/logs/%2F/"+topic+"/messages", "")

	if len(got) > 256<<10 || !strings.Contains(got, `"x-headers-dropped":true`) || !strings.Contains(got, `"payload":"x"`) {
		t.Errorf("got %d bytes, want the payload and at most 128 KiB of headers with x-headers-dropped", len(got))
	}
}

func TestLargePatternsAreRefused(t *testing.T) {
	t.Parallel()
	a := newAccount(t, shared, "")

	huge := "(?:" + strings.Repeat("ab", 1600) + "){1000}"
	policy := func(pattern string) string { return `{"pattern":"` + pattern + `","definition":{"max-length":1}}` }
	both := a.name + "/" + a.name
	for _, r := range [][3]string{
		{"PUT", "/api/policies/" + both, policy(huge)},
		{"PUT", "/api/operator-policies/" + both, policy("(?!x)" + huge)},
		{"PUT", "/api/permissions/" + both, `{"configure":"","write":"","read":"` + huge + `"}`},
		{"PUT", "/api/topic-permissions/" + both, `{"exchange":"amq.topic","write":"","read":"` + huge + `"}`},
		{"POST", "/api/definitions/" + a.name, `{"policies":[{"name":"p",` + policy(huge)[1:] + `]}`},
		{"GET", "/api/queues?use_regex=true&name=(?:" + strings.Repeat("ab", 500) + ")%7B1000%7D", ""},
	} {
		if status, answer := a.admin.Call(t, r[0], r[1], r[2]); status != 400 ||
			!strings.Contains(answer, "compiled expression") {
			t.Errorf("%s %.40s: got %d %.200s, want 400 for the compiled size", r[0], r[1], status, answer)
		}
	}

	// Each of these is allowed, but not all of them in one virtual host.
	var policies []string
	for i := range 50 {
		policies = append(policies, fmt.Sprintf(`{"name":"p%d",%s`, i, policy("(?:abcdefg){1000}")[1:]))
	}
	file := `{"policies":[` + strings.Join(policies, ",") + `]}`

	if status, _ := a.admin.Call(t, "POST", "/api/definitions/"+a.name, file); status != 400 ||
		len(harness.Get[[]object](t, a.admin, "/api/policies/"+a.name)) > 0 {
		t.Errorf("an import beyond the total: got %d, want 400 and no policies", status)
	}
	a.admin.Must(t, "POST", "/api/definitions/"+a.name+"?skip_unsupported=true", file)
	if status, answer := a.admin.Call(t, "PUT", "/api/policies/"+both, policy("(?:abcdefg){1000}")); status != 400 ||
		!strings.Contains(answer, "16 MiB") {
		t.Errorf("a policy beyond the total: got %d %s, want 400", status, answer)
	}
}
