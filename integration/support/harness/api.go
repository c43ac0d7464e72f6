package harness

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"
)

// API is the tests' HTTP client. It is a value: As and With return changed copies.
//
// A path without a leading slash is relative to /api/. A body is nil, a string, which is sent as it
// is, or a value that is encoded as JSON.
type API struct {
	URL            string // scheme and host
	User, Password string // no credentials are sent if User is empty
	Header         http.Header
	Transport      http.RoundTripper // nil selects http.DefaultTransport
	Timeout        time.Duration     // of a whole request; 0 is unlimited
}

// Response is an HTTP response that was read to its end.
type Response struct {
	Status int
	Header http.Header
	Body   string
}

// API returns a client that logs in as guest.
func (a Addresses) API() API {
	return API{URL: "http://" + a.HTTP, User: "guest", Password: "guest"}
}

// As returns a client with other credentials.
func (a API) As(user, password string) API {
	a.User = user
	a.Password = password
	return a
}

// Anonymous returns a client without credentials.
func (a API) Anonymous() API { return a.As("", "") }

// With returns a client that sends a header, or omits it if value is empty.
func (a API) With(name, value string) API {
	a.Header = a.Header.Clone()
	if a.Header == nil {
		a.Header = http.Header{}
	}
	a.Header.Set(name, value)
	return a
}

// Open sends a request and returns the response unread. The caller closes its body.
func (a API) Open(method, path string, body any) (*http.Response, error) {
	content, err := encodeBody(body)
	if err != nil {
		return nil, err
	}
	if !strings.HasPrefix(path, "/") {
		path = "/api/" + path
	}
	req, err := http.NewRequest(method, a.URL+path, bytes.NewReader(content))
	if err != nil {
		return nil, err
	}
	if a.User != "" {
		req.SetBasicAuth(a.User, a.Password)
	}
	if len(content) > 0 {
		req.Header.Set("Content-Type", "application/json")
	}
	for name := range a.Header {
		req.Header.Del(name)
		if value := a.Header.Get(name); value != "" {
			req.Header.Set(name, value)
		}
	}
	req.Host = cmp.Or(req.Header.Get("Host"), req.Host)
	return (&http.Client{Transport: a.Transport, Timeout: a.Timeout}).Do(req)
}

func encodeBody(body any) ([]byte, error) {
	switch body := body.(type) {
	case nil:
		return nil, nil
	case string:
		return []byte(body), nil
	}
	return json.Marshal(body)
}

// Send sends a request and reads the response. It returns no error for any HTTP status, even 4xx or 5xx.
func (a API) Send(method, path string, body any) (Response, error) {
	resp, err := a.Open(method, path, body)
	if err != nil {
		return Response{}, err
	}
	defer resp.Body.Close()
	content, err := io.ReadAll(resp.Body)
	return Response{Status: resp.StatusCode, Header: resp.Header, Body: string(content)}, err
}

// Try returns the body of a response with a status below 300, and an error for any other.
func (a API) Try(method, path string, body any) (string, error) {
	resp, err := a.Send(method, path, body)
	if err == nil && resp.Status >= http.StatusMultipleChoices {
		err = fmt.Errorf("%s: got %d %s: %s", a.describe(method, path), resp.Status, http.StatusText(resp.Status), resp.Body)
	}
	return resp.Body, err
}

// Call returns the status and the body of a response. It fails the test if no response arrives.
func (a API) Call(t testing.TB, method, path string, body any) (status int, response string) {
	t.Helper()
	resp, err := a.Send(method, path, body)
	Must(t, err)
	return resp.Status, resp.Body
}

// Status is like Call for a request without a body, and returns only the status.
func (a API) Status(t testing.TB, method, path string) int {
	t.Helper()
	status, _ := a.Call(t, method, path, nil)
	return status
}

// Must is like Try but fails the test on an error.
func (a API) Must(t testing.TB, method, path string, body any) string {
	t.Helper()
	response, err := a.Try(method, path, body)
	Must(t, err)
	return response
}

// Expect returns the body of a response, and fails the test unless its status is want.
func (a API) Expect(t testing.TB, want int, method, path string, body any) string {
	t.Helper()
	status, response := a.Call(t, method, path, body)
	if status != want {
		t.Fatalf("%s: got %d %s, want %d", a.describe(method, path), status, response, want)
	}
	return response
}

// Get decodes the JSON at a path into out.
func (a API) Get(t testing.TB, path string, out any) {
	t.Helper()
	Must(t, json.Unmarshal([]byte(a.Must(t, http.MethodGet, path, nil)), out))
}

// Get returns the JSON at a path as a T.
func Get[T any](t testing.TB, a API, path string) (v T) {
	t.Helper()
	a.Get(t, path, &v)
	return v
}

func (a API) describe(method, path string) string {
	text := fmt.Sprintf("%s %s at %s as %q", method, path, a.URL, a.User)
	if len(a.Header) > 0 {
		text += fmt.Sprintf(" with the headers %q", a.Header)
	}
	return text
}
